//! A headless Chromium, driven over its DevTools protocol.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use super::cluster::POLL_INTERVAL;
use super::error::BenchError;

const PROGRAMS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Steps of one movement, at about the rate of a mouse.
const STEPS: i32 = 120;
const STEP_INTERVAL: Duration = Duration::from_millis(16);

/// A browser with one page; ends when dropped.
pub(super) struct Browser {
    page: WebSocketStream<MaybeTlsStream<TcpStream>>,
    calls: u64,
    _process: Child,
    _profile: TempDir,
}

impl Browser {
    pub(super) async fn open() -> Result<Self, BenchError> {
        let paths = std::env::var_os("PATH").unwrap_or_default();
        let paths = || std::env::split_paths(&paths);
        let program = PROGRAMS
            .iter()
            .find_map(|name| paths().map(|path| path.join(name)).find(|program| program.is_file()));
        let program = program.ok_or_else(|| {
            BenchError::Missing("Chromium is missing; install it: apt-get install chromium".into())
        })?;
        let profile = tempfile::tempdir().map_err(BenchError::api)?;
        let mut command = Command::new(program);
        command
            .args(["--headless", "--disable-gpu", "--remote-debugging-port=0", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-sync", "--disable-quic"])
            .args(["--disable-component-update", "--window-size=1600,900"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true);
        if rustix::process::geteuid().is_root() {
            // It refuses to start otherwise.
            command.arg("--no-sandbox");
        }
        let process = command.spawn().map_err(BenchError::api)?;
        let page = page(profile.path()).await?;
        let (page, _) = connect_async(page).await.map_err(BenchError::api)?;
        Ok(Self { page, calls: 0, _process: process, _profile: profile })
    }

    async fn call(&mut self, method: &str, params: Value) -> Result<Value, BenchError> {
        self.calls += 1;
        let call = json!({ "id": self.calls, "method": method, "params": params });
        self.page.send(Message::text(call.to_string())).await.map_err(BenchError::api)?;
        loop {
            let message = self.page.next().await.ok_or_else(|| BenchError::api("it has ended"))?;
            let text = message.map_err(BenchError::api)?;
            let Ok(reply) = serde_json::from_str::<Value>(&text.to_string()) else { continue };
            if reply["id"] == self.calls {
                return Ok(reply["result"].clone());
            }
        }
    }

    pub(super) async fn visit(&mut self, url: &str) -> Result<(), BenchError> {
        self.call("Page.navigate", json!({ "url": url })).await.map(|_| ())
    }

    async fn value(&mut self, script: &str) -> Result<Value, BenchError> {
        let params = json!({ "expression": script, "awaitPromise": true, "returnByValue": true });
        let reply = self.call("Runtime.evaluate", params).await?;
        Ok(reply["result"]["value"].clone())
    }

    pub(super) async fn number(&mut self, script: &str) -> Result<f64, BenchError> {
        let value = self.value(script).await?;
        value.as_f64().ok_or_else(|| BenchError::api(format!("no number, but {value}: {script}")))
    }

    pub(super) async fn numbers(&mut self, script: &str) -> Result<Vec<f64>, BenchError> {
        let value = self.value(script).await?;
        let numbers = value.as_array().into_iter().flatten().filter_map(Value::as_f64).collect();
        Ok(numbers)
    }

    /// Polls a script until it returns a number.
    pub(super) async fn wait_for(&mut self, script: &str) -> Result<f64, BenchError> {
        let begin = Instant::now();
        while begin.elapsed() < WAIT_TIMEOUT {
            if let Some(number) = self.value(script).await?.as_f64() {
                return Ok(number);
            }
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        Err(BenchError::Timeout("the browser".to_owned(), WAIT_TIMEOUT.as_secs()))
    }

    /// The milliseconds between frames while the mouse moves the map.
    pub(super) async fn frames_while_moving(&mut self) -> Result<Vec<f64>, BenchError> {
        let record = "globalThis.times = []; globalThis.records = true;
            requestAnimationFrame(function tick(now) {
                times.push(now);
                if (records) requestAnimationFrame(tick);
            }); 1";
        let mouse = |kind: &str, x: i32, buttons: u32| json!({ "type": kind, "x": x, "y": 500, "button": "left", "buttons": buttons, "clickCount": 1 });
        self.call("Input.dispatchMouseEvent", mouse("mousePressed", 700, 1)).await?;
        self.number(record).await?;
        for step in 0..STEPS {
            let x = 700 + 3 * (STEPS / 2 - (step - STEPS / 2).abs());
            self.call("Input.dispatchMouseEvent", mouse("mouseMoved", x, 1)).await?;
            tokio::time::sleep(STEP_INTERVAL).await;
        }
        self.call("Input.dispatchMouseEvent", mouse("mouseReleased", 700, 0)).await?;
        self.numbers("records = false; times.slice(1).map((now, at) => now - times[at])").await
    }
}

/// The address of the page, once the browser has written where it listens.
async fn page(profile: &Path) -> Result<String, BenchError> {
    let begin = Instant::now();
    while begin.elapsed() < WAIT_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(text) = std::fs::read_to_string(profile.join("DevToolsActivePort")) else {
            continue;
        };
        let Some(port) = text.lines().next().filter(|port| !port.is_empty()) else { continue };
        let url = format!("http://127.0.0.1:{port}/json/list");
        let client = reqwest::Client::builder().tls_certs_only([]).build();
        let reply = client.map_err(BenchError::api)?.get(url).send().await;
        let Ok(reply) = reply else { continue };
        let targets: Vec<Value> = reply.json().await.map_err(BenchError::api)?;
        let pages = targets.iter().filter(|target| target["type"] == "page");
        if let Some(address) = pages.filter_map(|page| page["webSocketDebuggerUrl"].as_str()).next()
        {
            return Ok(address.to_owned());
        }
    }
    Err(BenchError::Timeout("Chromium to start".to_owned(), WAIT_TIMEOUT.as_secs()))
}
