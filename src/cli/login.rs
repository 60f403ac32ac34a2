//! `orch login` and `orch logout`: a person's token, by a browser, kept in a context.

use std::io::IsTerminal as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use reqwest::Method;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::client::Call;
use super::command::Globals;
use super::connection::Login;
use super::context::Context;
use super::context_file::{ContextFile, Saved};
use super::contexts::{cluster, file_path};
use super::failure::{Exit, Failure, Outcome};
use super::login_device;
use super::output::note;
use super::permission::sentence;
use super::words::printable;
use crate::limits::JWT_BYTES_MAX;
use crate::model::name::{IssuerName, ProjectName};
use crate::view::access::Whoami;
use crate::view::role::{LoginAnswer, LoginBegun, LoginChoices, LoginFinished, LoginRequest};

/// How long a person may take.
const PATIENCE: Duration = Duration::from_secs(600);
/// Where the browser comes back.
const PATH: &str = "/callback";
/// Connections of the browser that are read at once.
const CONNECTIONS: usize = 16;

/// Flags of `orch login`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch login --context prod --addr https://s1:7400 --cacert ca.pem    the first time
  orch login                                                          again, to the selected context
  orch login --device                                                 with a browser on another machine
If the issuer has no device flow, the last page fails to load there; paste its address here.")]
pub(super) struct LoginArgs {
    /// Where to log in [default: the cluster's only issuer]
    #[arg(long, value_name = "ISSUER")]
    issuer: Option<IssuerName>,
    /// With --addr: file with the cluster's authorities, a copy of a server's ca.pem [default: those
    /// that this host trusts]
    #[arg(long, env = "ORCH_CACERT", value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Port on 127.0.0.1 to which the browser comes back; the issuer has to allow it
    #[arg(long, value_name = "PORT", default_value = "7450")]
    port: u16,
    /// Only print the address, and start no browser
    #[arg(long)]
    no_browser: bool,
    /// Show a code to confirm with a browser on any machine (the device flow)
    #[arg(long, conflicts_with = "port")]
    device: bool,
}

/// The name of the context that is meant.
fn name(file: &ContextFile, globals: &Globals) -> Result<String, Failure> {
    let named = globals.context.clone().filter(|name| !name.is_empty());
    let name = named.or_else(|| file.selected.clone()).unwrap_or_else(|| "default".to_owned());
    name.parse::<ProjectName>().map_err(|error| Failure::usage(format!("--context: {error}")))?;
    Ok(name)
}

pub(super) async fn login(args: LoginArgs, globals: &Globals) -> Outcome {
    let path = file_path()?;
    let file = ContextFile::read(&path)?;
    let name = name(&file, globals)?;
    let saved = match (file.contexts.get(&name).cloned(), &globals.addr) {
        (Some(known), None) => known,
        (None, _) => cluster(globals, args.cacert.clone())?,
        (Some(known), Some(_)) => {
            let given = cluster(globals, args.cacert.clone())?;
            if given.addresses != known.addresses && globals.context.is_none() {
                let what = format!("context {name} has other addresses: {}", known.addresses);
                return Err(Failure::usage(what).hint("--context NAME, for a new one"));
            }
            Saved {
                authority: given.authority.or(known.authority),
                project: known.project,
                ..given
            }
        }
    };
    let saved = Saved { token: None, ..saved };
    let LoginFinished { created, warning } =
        token(&args, &Context::with(Login::saved(saved.clone())?, globals)?).await?;
    let saved = Saved { token: created.secret, ..saved };
    store(&path, &name, saved.clone())?;
    let context = Context::with(Login::saved(saved)?, globals)?;
    let who: Whoami = context.client.json(Call::get(["whoami"])).await?;
    context.output.value(&json!({ "context": name, "whoami": who }), || {
        format!("logged in to {name}\nyou are {}", sentence(&who, context.output.now))
    })?;
    if let Some(warning) = warning {
        note(&format!("warning: {}", printable(&warning)));
    }
    if std::env::var("ORCH_TOKEN").is_ok_and(|token| !token.trim().is_empty()) {
        note("warning: ORCH_TOKEN is set, and takes precedence; unset it");
    }
    Ok(Exit::DONE)
}

/// Reads the file again: a login takes a while.
fn store(path: &Path, name: &str, saved: Saved) -> Result<(), Failure> {
    let mut file = ContextFile::read(path)?;
    file.contexts.insert(name.to_owned(), saved);
    file.selected.get_or_insert_with(|| name.to_owned());
    file.write(path)
}

async fn token(args: &LoginArgs, context: &Context) -> Result<LoginFinished, Failure> {
    let LoginChoices { issuers, device_flow } = context.client.json(Call::get(["login"])).await?;
    let issuer = match (&args.issuer, issuers.as_slice()) {
        (_, []) => {
            return Err(Failure::new(Exit::REFUSED, "this cluster has no issuer for logins")
                .hint("a token, with orch context add; or an administrator: orch issuer put"));
        }
        (Some(issuer), _) => issuer.to_string(),
        (None, [only]) => only.clone(),
        (None, several) => {
            let what = format!("this cluster has several issuers: {}", several.join(", "));
            return Err(Failure::usage(what).hint("--issuer NAME"));
        }
    };
    let hint = format!("--issuer with one of {}", issuers.join(", "));
    if args.device && !device_flow {
        return Err(Failure::new(
            Exit::REFUSED,
            "--device: the server's release has no device flow",
        )
        .hint("orch login --no-browser"));
    } else if args.device {
        return login_device::token(issuer, hint, context).await;
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await;
    let listener = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (address, listener) = listener.map_err(|error| {
        Failure::failed(format!("can't listen on 127.0.0.1:{}: {error}", args.port))
            .hint("end another orch login, or --port with one that the issuer allows")
    })?;
    let request = LoginRequest { issuer, redirect_uri: format!("http://{address}{PATH}") };
    let call = Call::new(Method::POST, ["login"]).json(&request)?.without_key();
    let LoginBegun { url, ticket } = context.client.json(call.hint(hint)).await?;
    note(&format!("Log in with a browser at\n\n  {url}\n"));
    if !args.no_browser && url.starts_with("http") {
        let mut open = std::process::Command::new("xdg-open");
        // Without a desktop, the address above has to do.
        let _ =
            open.arg(&url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    }
    let (answer, browser) = tokio::select! {
        (answer, browser) = come_back(&listener) => (answer, Some(browser)),
        Some(answer) = pasted() => (answer, None),
        () = tokio::time::sleep(PATIENCE) => {
            return Err(Failure::failed("timed out waiting for the login").hint("orch login"));
        }
    };
    let LoginRequest { issuer, redirect_uri } = request;
    let answer = LoginAnswer { issuer, redirect_uri, ticket, answer };
    let call = Call::new(Method::POST, ["login", "finish"]).json(&answer)?.without_key();
    let created = context.client.json(call).await.map_err(|failure| failure.hint(""));
    if let Some(mut browser) = browser {
        let text = match &created {
            Ok(_) => "You are logged in to orch. This page can be closed.\n",
            Err(_) => "The login has failed. Your terminal shows why.\n",
        };
        let head = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\nconnection: close";
        let page = format!("{head}\r\ncontent-length: {}\r\n\r\n{text}", text.len());
        // The login does not depend on it.
        let _ = browser.write_all(page.as_bytes()).await;
    }
    created
}

/// The query in an address that the issuer has sent a browser to.
fn query_in(address: &str) -> Option<String> {
    let (_, query) = address.split_once(&format!("{PATH}?"))?;
    query.split_whitespace().next().map(str::to_owned)
}

/// Waits for the browser. It also opens connections in reserve, and asks for icons.
async fn come_back(listener: &TcpListener) -> (String, TcpStream) {
    let read = async |mut stream: TcpStream| {
        let mut head = BufReader::new((&mut stream).take(JWT_BYTES_MAX as u64)).lines();
        let query = query_in(&head.next_line().await.ok()??)?;
        while head.next_line().await.ok()?.is_some_and(|line| !line.is_empty()) {}
        Some((query, stream))
    };
    let mut reading = FuturesUnordered::new();
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept(), if reading.len() < CONNECTIONS => {
                reading.push(read(stream));
            }
            Some(done) = reading.next() => if let Some(done) = done { return done },
            else => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Waits for the address on standard input.
async fn pasted() -> Option<String> {
    if std::io::stdin().is_terminal() {
        note("If the browser is on another machine, paste the address of its last page here.");
    }
    let mut lines = BufReader::new(tokio::io::stdin().take(JWT_BYTES_MAX as u64)).lines();
    loop {
        if let Some(query) = query_in(&lines.next_line().await.ok()??) {
            return Some(query);
        }
    }
}

pub(super) async fn logout(globals: &Globals) -> Outcome {
    let path = file_path()?;
    let file = ContextFile::read(&path)?;
    let name = name(&file, globals)?;
    let saved = file.contexts.get(&name).filter(|saved| saved.token.is_some()).cloned();
    let missing = || Failure::new(Exit::NOT_FOUND, format!("context {name} has no token"));
    let saved = saved.ok_or_else(|| missing().hint("orch context ls"))?;
    let context = Context::with(Login::saved(saved.clone())?, globals)?;
    match context.client.send(Call::new(Method::DELETE, ["login"]).without_key()).await {
        // A token that the cluster refuses has ended already.
        Err(failure) if failure.exit != Exit::REFUSED => return Err(failure),
        Ok(_) | Err(_) => store(&path, &name, Saved { token: None, ..saved })?,
    }
    context.output.value(&json!({ "context": name }), || format!("logged out of {name}"))?;
    Ok(Exit::DONE)
}
