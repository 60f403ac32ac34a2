//! The URLs of repositories. No error repeats one: it may have a password.

use percent_encoding::percent_decode_str;

use crate::env::egress::Url;

const INVALID: &str = "not a valid Git URL; use https://HOST/PATH, ssh://USER@HOST/PATH or \
                       USER@HOST:PATH";
/// Forges accept these tokens in place of a user's name.
const TOKEN_PREFIXES: [&str; 5] = ["ghp_", "gho_", "ghs_", "github_pat_", "glpat-"];

pub(crate) enum GitAddress {
    /// The URL is without the user.
    Http {
        url: Url,
        user: String,
    },
    Ssh(SshAddress),
}

#[derive(Debug)]
pub(crate) struct SshAddress {
    pub(crate) user: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) path: String,
}

/// Checks the form of a repository's URL.
///
/// # Errors
/// What is wrong, with the remedy.
pub fn check_url(url: &str) -> Result<(), String> {
    GitAddress::parse(url).map(drop).map_err(str::to_owned)
}

impl GitAddress {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        if text.contains(|c: char| c.is_control() || c.is_whitespace() || "?#".contains(c)) {
            return Err(INVALID);
        }
        if !text.contains("://") {
            let (user, rest) = text.split_once('@').ok_or(INVALID)?;
            let (host, path) = rest.split_once("]:").or(rest.split_once(':')).ok_or(INVALID)?;
            return Self::ssh(user, host, 22, path);
        }
        let mut url = Url::parse(text).map_err(|_| INVALID)?;
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let user =
            if url.username().is_empty() { "git".to_owned() } else { decode(url.username()) };
        if url.password().is_some() || TOKEN_PREFIXES.iter().any(|one| user.starts_with(*one)) {
            return Err("the URL has a password or token; remove it, and store it in a secret");
        }
        if matches!(url.scheme(), "http" | "https") {
            url.set_username("").map_err(|()| INVALID)?;
            return Ok(Self::Http { url, user });
        }
        if url.scheme() != "ssh" {
            return Err(INVALID);
        }
        let host = url.host_str().ok_or(INVALID)?;
        let path = decode(url.path());
        let in_home = path.strip_prefix('/').filter(|rest| rest.starts_with('~'));
        Self::ssh(&user, host, url.port().unwrap_or(22), in_home.unwrap_or(&path))
    }

    /// No part may be taken for an option, or end the quotes in the remote shell.
    fn ssh(user: &str, host: &str, port: u16, path: &str) -> Result<Self, &'static str> {
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        for (part, others) in [(user, "._-@"), (host.as_str(), "._-:"), (path, "._-/~+%@ ")] {
            let is_plain = part.chars().all(|c| c.is_alphanumeric() || others.contains(c));
            if part.is_empty() || part.starts_with('-') || !is_plain {
                return Err(INVALID);
            }
        }
        Ok(Self::Ssh(SshAddress { user: user.to_owned(), host, port, path: path.to_owned() }))
    }
}
