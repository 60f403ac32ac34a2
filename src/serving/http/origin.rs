//! Refuses requests from web pages of other origins. A page in a user's browser can send requests
//! to any server that the user can reach, and a host name that its owner points at this server (DNS
//! rebinding) makes it a page of the same origin.
//!
//! So only host names that no third party can own are trusted: those in the server's certificate,
//! or without certificates, those of this host. IP addresses are always trusted.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri, header};

use crate::control::{Context, Problem};
use crate::net::host_name;

/// The host names under which web pages may use this server.
#[derive(Debug)]
pub struct Origins {
    /// Those in its certificate, or those of this host.
    names: Vec<String>,
    /// Without TLS, it listens on loopback only.
    on_loopback: bool,
}

impl Origins {
    /// The origins of a server.
    pub fn new(context: &Context) -> Self {
        let names = match &context.security {
            Some(security) => security.names.clone(),
            None => {
                let me = context.consensus.me();
                let hosts = [me.api_addr, me.rpc_addr].map(|address| {
                    let authority = address.parse::<Authority>();
                    authority.map(|authority| authority.host().to_owned()).unwrap_or_default()
                });
                [host_name()].into_iter().chain(hosts).collect()
            }
        };
        Self::of(names, context.on_loopback)
    }

    /// The same origins, for a port whose clients use another host's name.
    pub fn under_any_name(self) -> Self {
        Self { on_loopback: false, ..self }
    }

    fn of(mut names: Vec<String>, on_loopback: bool) -> Self {
        names.iter_mut().for_each(|name| *name = normalize_host(name));
        Self { names, on_loopback }
    }

    /// Checks a request that came with TLS or without.
    ///
    /// # Errors
    /// It may be from a web page of another origin.
    pub fn check(&self, headers: &HeaderMap, uri: &Uri, tls: bool) -> Result<(), Problem> {
        let host = headers.get(header::HOST).map(|host| host.to_str().unwrap_or_default());
        let host = host.or_else(|| uri.authority().map(Authority::as_str));
        let own = host.is_some_and(|host| self.is_own(host, tls));
        if let Some(host) = host
            && !own
        {
            self.refuse(host, headers, tls)?;
        }
        let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
        let origin = origin.to_str().unwrap_or_default();
        let same = origin.split_once("://").is_some_and(|(scheme, authority)| {
            Some(authority) == host && (!tls || scheme == "https")
        });
        if same && own {
            return Ok(());
        }
        Err(Problem::new(
            StatusCode::FORBIDDEN,
            "forbidden_origin",
            format!("cross-origin request from {origin:?} refused"),
        ))
    }

    /// Whether no third party can serve a page under this host.
    fn is_own(&self, host: &str, tls: bool) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let host = normalize_host(authority.host());
        if host == "localhost" || host.parse::<IpAddr>().is_ok() {
            return true;
        }
        if !tls && self.on_loopback {
            return false;
        }
        // Names without a dot are those of the local network.
        (!tls && !host.contains('.')) || self.names.iter().any(|name| covers(name, &host))
    }

    /// Refuses a host name that a third party could own. Programs may use any name, but not without
    /// TLS on loopback, where a user's browser is the only way in.
    fn refuse(&self, host: &str, headers: &HeaderMap, tls: bool) -> Result<(), Problem> {
        let remedy = match (tls, self.on_loopback) {
            (true, _) if !is_from_browser(headers) => return Ok(()),
            (true, _) => {
                "it is not in this server's certificate; use a name or address that is, or start the \
                 server with --tls-name HOST"
            }
            (false, true) => {
                "this server listens on loopback only; use localhost or its IP address (a proxy must \
                 set the header accordingly)"
            }
            (false, false) if !is_from_browser(headers) => return Ok(()),
            (false, false) => {
                "it may belong to another web site; use the server's IP address, or start it with \
                 --advertise-api HOST:PORT"
            }
        };
        let detail = format!("Host header {host:?} not allowed: {remedy}");
        Err(Problem::new(StatusCode::FORBIDDEN, "forbidden_host", detail))
    }
}

/// A host in lower case, without the brackets of an IPv6 address.
fn normalize_host(host: &str) -> String {
    host.trim_matches(['[', ']']).to_ascii_lowercase()
}

/// Whether a name in a certificate is that of a host; `*` stands for its first label.
fn covers(name: &str, host: &str) -> bool {
    let behind = |text: &str| text.split_once('.').map(|(_, domain)| domain.to_owned());
    name == host
        || name.strip_prefix("*.").is_some_and(|name| behind(host).as_deref() == Some(name))
}

/// Whether a browser has sent a request: a page can't leave all of these headers out. Browsers send
/// `Sec-Fetch-*` to secure origins only, and no `Origin` with a GET of the same origin.
///
/// Node.js sends a browser's headers, and `Sec-Fetch-Mode` alone, which no page can do.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let has = |name: &str| headers.contains_key(name);
    let is_node = has("sec-fetch-mode") && !has("sec-fetch-site");
    headers.contains_key(header::ORIGIN)
        || has("sec-fetch-site")
        || (!is_node
            && headers.contains_key(header::ACCEPT_LANGUAGE)
            && headers.contains_key(header::ACCEPT_ENCODING))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCEPTS: &[(&str, &str)] = &[("accept-language", "en"), ("accept-encoding", "gzip")];

    fn code(origins: &Origins, tls: bool, host: &str, more: &[(&str, &str)]) -> &'static str {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        for (name, value) in more {
            headers.insert(name.parse::<header::HeaderName>().unwrap(), value.parse().unwrap());
        }
        let checked = origins.check(&headers, &Uri::from_static("/v1/jobs"), tls);
        checked.map_or_else(|problem| problem.code, |()| "")
    }

    #[test]
    fn on_loopback_no_request_uses_a_name_that_anybody_can_own() {
        let origins = Origins::of(vec!["orch.example".into()], true);
        for host in ["127.0.0.1:7400", "localhost:7400", "[::1]:7400"] {
            assert_eq!(code(&origins, false, host, &[]), "");
        }
        for host in ["evil.example:7400", "evil.example", "a b", "evil", "orch.example"] {
            assert_eq!(code(&origins, false, host, &[]), "forbidden_host", "{host}");
        }
        let nothing = origins.check(&HeaderMap::new(), &Uri::from_static("/v1/jobs"), false);
        assert!(nothing.is_ok());
    }

    #[test]
    fn a_page_must_have_the_origin_that_it_asks() {
        let origins = Origins::of(vec!["orch.example".into()], false);
        let check =
            |tls, origin: &str, host: &str| code(&origins, tls, host, &[("origin", origin)]);
        for host in ["127.0.0.1:7400", "localhost:7400", "[::1]:7400", "orch.example:7400", "node1"]
        {
            assert_eq!(check(false, &format!("http://{host}"), host), "");
        }
        assert_eq!(check(true, "https://orch.example:7400", "orch.example:7400"), "");
        for (tls, origin, host) in [
            (false, "http://evil.example", "127.0.0.1:7400"),
            (false, "http://127.0.0.1:8000", "127.0.0.1:7400"),
            (false, "null", "127.0.0.1:7400"),
            (true, "https://evil.example", "orch.example:7400"),
            (true, "http://orch.example:7400", "orch.example:7400"),
        ] {
            assert_eq!(check(tls, origin, host), "forbidden_origin", "{origin} {host}");
        }
        let host = "evil.example:7400";
        assert_eq!(check(false, "http://evil.example:7400", host), "forbidden_host");
        assert_eq!(check(true, "https://evil.example:7400", host), "forbidden_host");
    }

    #[test]
    fn without_tls_only_browsers_are_refused_a_name_that_anybody_can_own() {
        let origins = Origins::of(vec!["Orch.example".into()], false);
        let fetch = [("sec-fetch-site", "same-origin")];
        let page: [&[(&str, &str)]; 2] = [&fetch, ACCEPTS];
        for headers in page {
            assert_eq!(code(&origins, false, "evil.example:7400", headers), "forbidden_host");
            assert_eq!(code(&origins, false, "evil.", headers), "forbidden_host");
            for host in ["10.0.0.1:7400", "node1:7400", "orch.example", "[::1]"] {
                assert_eq!(code(&origins, false, host, headers), "", "{host}");
            }
        }
        for headers in [&[], &ACCEPTS[..1], &ACCEPTS[1..]] {
            assert_eq!(code(&origins, false, "any.example:7400", headers), "");
        }
    }

    #[test]
    fn with_tls_pages_are_answered_only_under_the_names_in_the_certificate() {
        let origins = Origins::of(vec!["orch.example".into(), "*.wild.example".into()], true);
        for host in ["orch.example", "ORCH.example:7400", "a.wild.example", "10.0.0.1", "localhost"]
        {
            assert_eq!(code(&origins, true, host, &[]), "", "{host}");
            assert_eq!(code(&origins, true, host, ACCEPTS), "", "{host}");
        }
        for host in ["evil.example:7400", "node1", "a.b.wild.example", "wild.example", ""] {
            assert_eq!(code(&origins, true, host, ACCEPTS), "forbidden_host", "{host}");
            assert_eq!(code(&origins, true, host, &[]), "", "{host}");
        }
        // Node.js sends what browsers send, but for one header.
        let node = [ACCEPTS, &[("sec-fetch-mode", "cors")]].concat();
        assert_eq!(code(&origins, true, "any.example", &node), "");
    }
}
