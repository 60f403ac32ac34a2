//! Access to a Docker engine: commands go through its CLI, as users' do; frequent reads go through
//! its socket, which is fast enough for many a second.

use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::process::Command;

use super::error::BenchError;

/// Timeout of a `docker` command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const SOCKET: &str = "/var/run/docker.sock";

/// Runs a `docker` command. Returns its output without surrounding spaces.
pub(super) async fn docker(args: &[&str]) -> Result<String, BenchError> {
    let failed = |message: String| BenchError::Docker {
        command: args.first().copied().unwrap_or_default().to_owned(),
        message,
    };
    let mut command = Command::new("docker");
    // In its own group, Ctrl-C does not end it halfway.
    command.args(args).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output())
        .await
        .map_err(|_| failed(format!("no answer within {} s", COMMAND_TIMEOUT.as_secs())))?
        .map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// A client for the engine's API.
#[derive(Debug, Clone)]
pub(super) struct EngineClient {
    http: reqwest::Client,
}

impl EngineClient {
    /// Uses the engine in `DOCKER_HOST`, or the local one. Does not connect yet.
    pub(super) fn new() -> Result<Self, BenchError> {
        let host = std::env::var("DOCKER_HOST").unwrap_or_default();
        let path = path(&host).ok_or_else(|| BenchError::Docker {
            command: "socket".to_owned(),
            message: format!("DOCKER_HOST is {host}; use an engine on this host (unix://PATH)"),
        })?;
        let http = reqwest::Client::builder()
            .tls_certs_only([])
            .timeout(REQUEST_TIMEOUT)
            .unix_socket(path)
            .build()
            .map_err(BenchError::api)?;
        Ok(Self { http })
    }

    /// Sends `GET PATH?filters=...` with one filter.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        filter: (&str, &str),
    ) -> Result<Vec<T>, BenchError> {
        let filters = serde_json::json!({ filter.0: [filter.1] }).to_string();
        let mut url = url(path)?;
        url.query_pairs_mut().append_pair("filters", &filters);
        self.get(url).await
    }

    async fn get<T: DeserializeOwned>(&self, url: reqwest::Url) -> Result<T, BenchError> {
        let failed =
            |message: String| BenchError::Docker { command: url.path().to_owned(), message };
        let response =
            self.http.get(url.clone()).send().await.map_err(|error| failed(error.to_string()))?;
        let status = response.status();
        let body = response.bytes().await.map_err(|error| failed(error.to_string()))?;
        if !status.is_success() {
            return Err(failed(format!("{status}: {}", String::from_utf8_lossy(&body).trim())));
        }
        serde_json::from_slice(&body).map_err(|error| failed(error.to_string()))
    }
}

fn url(path: &str) -> Result<reqwest::Url, BenchError> {
    reqwest::Url::parse(&format!("http://docker{path}")).map_err(BenchError::api)
}

/// The path of the Unix socket in `DOCKER_HOST`; none for other addresses.
fn path(host: &str) -> Option<&str> {
    match host {
        "" => Some(SOCKET),
        host => host.strip_prefix("unix://"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_is_the_one_that_the_client_takes() {
        assert_eq!(path(""), Some("/var/run/docker.sock"));
        assert_eq!(path("unix:///run/user/1000/docker.sock"), Some("/run/user/1000/docker.sock"));
        assert_eq!(path("tcp://10.0.0.1:2375"), None);
    }
}
