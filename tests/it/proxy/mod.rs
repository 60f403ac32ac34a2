//! Traffic through proxies.

mod access_log;
mod acme;
mod acme_dns;
mod acme_mock;
mod autoscale;
mod bad_clients;
pub mod certificates;
mod checks;
mod load;
mod projects;
mod protocols;
mod reach;
mod restart;
mod rules;
mod serving;
mod shares;
mod stopped_agent;

use std::net::SocketAddr;
use std::time::Duration;

use reqwest::Client;

use crate::support::{Cluster, LONG, LoopbackAddress, wait_until};

/// Clients of proxies, with their own threads.
fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// A client for which these host names are proxies.
fn browser(cluster: &Cluster, hosts: &[&str], proxies: &[LoopbackAddress]) -> Client {
    let addresses: Vec<SocketAddr> = proxies.iter().map(|proxy| proxy.port(0)).collect();
    let mut client = Client::builder()
        .no_proxy()
        .timeout(Duration::from_secs(30))
        .redirect(reqwest::redirect::Policy::none());
    if let Some((authorities, _)) = cluster.login("s1") {
        let text = std::fs::read(authorities).unwrap();
        client = client.tls_certs_only(reqwest::Certificate::from_pem_bundle(&text).unwrap());
    } else {
        client = client.tls_certs_only([]);
    }
    let client =
        hosts.iter().fold(client, |client, host| client.resolve_to_addrs(host, &addresses));
    client.build().unwrap()
}

/// Status and text of an answer.
async fn get(client: &Client, url: &str) -> Result<(u16, String), String> {
    let answer = client.get(url).send().await.map_err(|error| format!("{error:?}"))?;
    let status = answer.status().as_u16();
    Ok((status, answer.text().await.map_err(|error| format!("{error:?}"))?))
}

/// Waits until a proxy answers with this text.
#[track_caller]
fn wait_for(runtime: &tokio::runtime::Runtime, client: &Client, url: &str, text: &str) {
    wait_until(&format!("{url} to answer {text}"), LONG, || {
        match runtime.block_on(get(client, url)) {
            Ok((200, said)) if said.contains(text) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// A service whose replicas say which version they are.
pub fn web(version: u32, replicas: u32, more: &str) -> String {
    format!(
        "job: web\nreplicas: {replicas}\ncommand: [sh, -c, \"mkdir -p www && echo version {version} of \
         $ORCH_INDEX >www/index.html && exec busybox httpd -f -p $ORCH_HOST:$PORT_HTTP -h www\"]\n\
         ports: {{ http: auto }}\nresources: {{ cpu: 0.05, memory: 16Mi }}\n\
         readiness: {{ http: /, interval: 200ms }}\n{more}\n"
    )
}
