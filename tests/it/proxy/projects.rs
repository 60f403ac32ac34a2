//! Host names and addresses of one project, as another project's jobs find them.

use super::{browser, get, runtime, web};
use crate::support::{Cluster, LONG, Namespace, wait_until};

#[test]
fn no_project_gets_past_the_rules_of_another_or_takes_its_requests() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    cluster.agent("n1", &["--runtime", "process"]);
    let proxy = cluster.proxy("p1", &[]);
    let runtime = runtime();
    let hosts = [
        "bank.example",
        "auth.bank.example",
        "auth.blog.example",
        "early.blog.example",
        "free.example",
    ];
    let client = browser(&cluster, &hosts, &[proxy]);
    let expect = |host: &str, status: u16| {
        wait_until(&format!("{status} from {host}"), LONG, || {
            match runtime.block_on(get(&client, &format!("http://{host}/"))) {
                Ok((found, text)) if found == status => Ok(text),
                other => Err(format!("{other:?}")),
            }
        })
    };
    // Each answers with its own address.
    let submit = |project: &str, route: &str| {
        cluster.orch(&["project", "create", project]).ok();
        let more = format!("project: {project}\nshutdown_delay: 0s\nexpose: {{ http: {route} }}");
        let job = web(1, 1, &more).replace("version 1 of $ORCH_INDEX", "$ORCH_HOST:$PORT_HTTP");
        cluster.submit(&job);
    };
    submit("bank", "{ host: bank.example, allow: 127.0.0.0/8 }");
    submit("blog", "{ path: / }");
    let url = format!("http://{}/index.html", expect("bank.example", 200).trim());
    let blog = expect("free.example", 200);

    for project in ["bank", "blog"] {
        cluster.submit(&format!(
            "job: guarded\nproject: {project}\nreplicas: 0\ncommand: [sleep, '9']\n\
             ports: {{ http: auto }}\nexpose: {{ http: {{ host: auth.{project}.example, \
             redirect_to_https: false, auth: {{ forward: '{url}' }} }} }}"
        ));
        cluster.submit(&format!(
            "job: copy\nproject: {project}\ncommand: ['true']\nretries: 0\nfetch: ['{url}']\n\
             resources: {{ cpu: 0.05, memory: 16Mi }}"
        ));
    }
    let refusal = "another project's job";
    for (job, text) in [("bank/copy", "complete"), ("blog/copy", refusal)] {
        wait_until(text, LONG, || {
            let status = cluster.orch(&["status", job]).stdout;
            if status.contains(text) { Ok(()) } else { Err(status) }
        });
    }
    // The route of `bank` passes its check, and then finds no replica.
    assert!(!expect("auth.bank.example", 503).contains("auth.forward"));
    assert!(expect("auth.blog.example", 503).contains(refusal));

    // A replica that never becomes ready is protected too.
    let more = "project: bank\nexpose: { http: { host: new.bank.example, allow: 127.0.0.0/8 } }";
    let job = web(1, 1, more).replace("job: web", "job: new").replace("http: /,", "http: /no,");
    cluster.submit(&job.replace("http: auto", "http: '19104:19104'"));
    let host = url.rsplit_once(':').unwrap().0;
    cluster.submit(&format!(
        "job: early\nproject: blog\nreplicas: 0\ncommand: [sleep, '9']\nports: {{ http: auto }}\n\
         expose: {{ http: {{ host: early.blog.example, redirect_to_https: false, \
         auth: {{ forward: '{host}:19104/' }} }} }}"
    ));
    wait_until(refusal, LONG, || {
        let (_, text) = runtime.block_on(get(&client, "http://early.blog.example/"))?;
        if text.contains(refusal) { Ok(()) } else { Err(text) }
    });

    cluster.orch(&["stop", "bank/web"]).ok();
    expect("bank.example", 404);
    assert_eq!(expect("free.example", 200), blog);
    cluster.orch(&["stop", "--purge", "bank/web"]).ok();
    expect("bank.example", 404);
    cluster.orch(&["project", "release", "bank", "--host", "bank.example"]).ok();
    assert_eq!(expect("bank.example", 200), blog);
}

#[test]
fn an_agent_reports_the_addresses_that_its_host_gets_and_loses() {
    let host = Namespace::hub("192.0.2.1");
    host.ip(&["link", "add", "br-0123456789ab", "type", "bridge"]);
    host.ip(&["address", "add", "172.18.0.1/16", "dev", "br-0123456789ab"]);
    host.enter();
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let expect = |addresses: &str| {
        wait_until(addresses, LONG, || {
            let node = cluster.orch(&["node", "status", "n1", "-o", "json"]).ok().json();
            let all = format!("{},{addresses}", node["address"].as_str().unwrap());
            if node["attributes"]["ip.all"] == all { Ok(()) } else { Err(node.to_string()) }
        });
    };
    expect("192.0.2.1");
    host.ip(&["address", "add", "198.51.100.1/24", "dev", "bridge"]);
    expect("192.0.2.1,198.51.100.1");
    host.ip(&["address", "del", "192.0.2.1/24", "dev", "bridge"]);
    expect("198.51.100.1");
}
