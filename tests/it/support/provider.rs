//! A real provider of OpenID Connect on a loopback address: `src/console/tests/provider.mjs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use reqwest::Url;
use reqwest::header::{CONTENT_TYPE, COOKIE, LOCATION, SET_COOKIE};

use super::{Http, LONG, LoopbackAddress, Process, wait_until};

/// The secret of its clients, with characters that have to be encoded.
pub const CLIENT_SECRET: &str = "hush-client:7f3a+b/c";

/// A running provider.
#[derive(Debug)]
pub struct Provider {
    /// Where it listens.
    pub address: SocketAddr,
    redirect_uri: String,
    directory: tempfile::TempDir,
    process: Option<Process>,
}

impl Provider {
    /// Sends browsers back to this address; to any port, if it is a loopback one.
    pub fn start(redirect_uri: &str) -> Self {
        let address = LoopbackAddress::next().port(9000);
        let directory = tempfile::tempdir().unwrap();
        let mut provider =
            Self { address, redirect_uri: redirect_uri.into(), directory, process: None };
        provider.restart("RS256");
        provider
    }

    /// Restarts it with a new signing key, and withdraws the old one.
    pub fn restart(&mut self, algorithm: &str) {
        self.stop();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console/tests/provider.mjs");
        let mut command = Command::new("node");
        command.arg(script).args([&self.address.to_string(), algorithm, &self.redirect_uri]);
        command.env("CLIENT_SECRET", CLIENT_SECRET);
        let log = self.directory.path().join("log");
        let process = self.process.insert(Process::start("the provider", &mut command, &log));
        wait_until("the provider to answer", LONG, || {
            assert!(process.is_running(), "run scripts/console install?\n{}", process.log());
            Http::new(self.address).try_get("/jwks").map(drop)
        });
    }

    /// Kills it.
    pub fn stop(&mut self) {
        self.process.take().iter_mut().for_each(Process::kill);
    }

    /// The claim `iss`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A file with the secret of its clients.
    pub fn secret_file(&self) -> String {
        let path = self.directory.path().join("secret");
        std::fs::write(&path, format!("{CLIENT_SECRET}\n")).unwrap();
        path.display().to_string()
    }

    /// A JWT of the client `ci` with the claim `ref`.
    pub fn jwt(&self, audience: &str, reference: &str) -> String {
        let secret = CLIENT_SECRET.replace('+', "%2B");
        let form = format!(
            "grant_type=client_credentials&client_id=ci&client_secret={secret}&\
             resource=urn:{audience}&ref={reference}"
        );
        let kind = [("content-type", "application/x-www-form-urlencoded")];
        let reply = Http::new(self.address).send("POST", "/token", &kind, form.into_bytes());
        reply.unwrap().ok().value()["access_token"].as_str().unwrap().to_owned()
    }

    /// Does what a browser and its user do at this page; returns the address that it is sent back to.
    pub fn log_in(&self, page: &str, name: &str) -> Url {
        self.browse(&mut BTreeMap::new(), page, None, name).0
    }

    /// Enters the code of a device flow at this page, and confirms it.
    pub fn confirm(&self, page: &str, code: &str, name: &str) {
        let mut cookies = BTreeMap::new();
        let (_, form) = self.browse(&mut cookies, page, None, name);
        let xsrf = form.split_once(r#"name="xsrf" value=""#).unwrap().1.split('"').next().unwrap();
        let form = format!("xsrf={xsrf}&user_code={code}&confirm=yes");
        let (_, last) = self.browse(&mut cookies, page, Some(form), name);
        assert!(last.contains("Success"), "{last}");
    }

    /// Gets a page or posts a form, and follows redirects. Returns the last address, with its text if
    /// it is the provider's.
    fn browse(
        &self,
        cookies: &mut BTreeMap<String, String>,
        page: &str,
        mut form: Option<String>,
        name: &str,
    ) -> (Url, String) {
        let client =
            reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        let client = client.build().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut url = Url::parse(page).unwrap();
        while url.as_str().starts_with(&self.url()) {
            if url.path().starts_with("/interaction/") {
                url.set_query(Some(&format!("name={name}")));
            }
            let sent: Vec<_> =
                cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let request = match form.take() {
                Some(form) => client
                    .post(url.clone())
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                    .body(form),
                None => client.get(url.clone()),
            };
            let request = request.header(COOKIE, sent.join("; "));
            let reply = runtime.block_on(async { request.send().await }).unwrap();
            for cookie in reply.headers().get_all(SET_COOKIE) {
                let pair = cookie.to_str().unwrap().split(';').next().unwrap().split_once('=');
                cookies.extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            let Some(next) = reply.headers().get(LOCATION) else {
                assert!(reply.status().is_success(), "{url}: {reply:?}");
                return (url, runtime.block_on(reply.text()).unwrap());
            };
            url = url.join(next.to_str().unwrap()).unwrap();
        }
        (url, String::new())
    }
}
