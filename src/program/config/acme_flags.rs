//! Settings of the ACME client.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use reqwest::Url;

use super::SettingsError;
use super::guard_flags::read;
use crate::auth::client::private_url;
use crate::model::certificate::{AcmeConfig, DnsWebhook, RawBytes};
use crate::model::time::Millis;

/// Certificates of services by ACME.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Certificates of services")]
pub struct AcmeFlags {
    /// Get certificates for the host names of services by ACME, from Let's Encrypt or --acme-directory
    #[arg(long, env = "ORCH_ACME", num_args = 0..=1, default_missing_value = "true",
          default_value = "false", require_equals = true, value_name = "BOOL")]
    pub acme: bool,
    /// Where the authority writes if something is wrong
    #[arg(long, env = "ORCH_ACME_EMAIL", value_name = "ADDRESS", default_value = "")]
    pub acme_email: String,
    /// Directory of the authority
    #[arg(
        long,
        env = "ORCH_ACME_DIRECTORY",
        value_name = "URL",
        default_value = "https://acme-v02.api.letsencrypt.org/directory"
    )]
    pub acme_directory: String,
    /// Certificate that signed the authority's own server (PEM) [default: those that this host trusts]
    #[arg(long, env = "ORCH_ACME_CA", value_name = "FILE")]
    pub acme_ca: Option<PathBuf>,
    /// Key ID for external account binding, if the authority requires that
    #[arg(long, env = "ORCH_ACME_EAB_ID", value_name = "ID")]
    pub acme_eab_id: Option<String>,
    /// File with the HMAC key of that ID (base64url)
    #[arg(long, env = "ORCH_ACME_EAB_KEY_FILE", value_name = "FILE")]
    pub acme_eab_key_file: Option<PathBuf>,
    /// Webhook that sets DNS records for wildcard certificates, in the format of lego's httpreq
    #[arg(long, env = "ORCH_ACME_DNS_WEBHOOK", value_name = "URL", value_parser = private_url)]
    pub acme_dns_webhook: Option<Url>,
    /// File with USER:PASSWORD for that webhook
    #[arg(long, env = "ORCH_ACME_DNS_AUTH_FILE", value_name = "FILE")]
    pub acme_dns_auth_file: Option<PathBuf>,
    /// Time for such a record to reach all name servers of its zone [default: 1m]
    #[arg(long, env = "ORCH_ACME_DNS_WAIT", value_name = "DURATION")]
    pub acme_dns_wait: Option<Millis>,
}

impl AcmeFlags {
    pub(super) fn config(&self) -> Result<Option<AcmeConfig>, SettingsError> {
        let acme = ("acme", self.acme);
        let id = ("acme-eab-id", self.acme_eab_id.is_some());
        let key = ("acme-eab-key-file", self.acme_eab_key_file.is_some());
        let webhook = ("acme-dns-webhook", self.acme_dns_webhook.is_some());
        let login = ("acme-dns-auth-file", self.acme_dns_auth_file.is_some());
        let wait = ("acme-dns-wait", self.acme_dns_wait.is_some());
        let needs =
            [(id, key), (key, id), (id, acme), (webhook, acme), (login, webhook), (wait, webhook)];
        for ((flag, is_set), (needed, is_met)) in needs {
            if is_set && !is_met {
                return Err(SettingsError::Needs { flag, needed });
            }
        }
        let key = read(key.0, self.acme_eab_key_file.as_ref(), hmac_key)?;
        let login = read(login.0, self.acme_dns_auth_file.as_ref(), |text| {
            let parts = text.trim().split_once(':');
            let parts = parts.map(|(user, password)| (user.to_owned(), password.to_owned()));
            parts.ok_or("not a valid login; use USER:PASSWORD")
        })?;
        let wait = self.acme_dns_wait.unwrap_or(Millis::from_secs(60));
        let webhook = self.acme_dns_webhook.as_ref();
        Ok(self.acme.then(|| AcmeConfig {
            directory: self.acme_directory.clone(),
            email: self.acme_email.clone(),
            roots: self.acme_ca.clone(),
            binding: self.acme_eab_id.clone().zip(key),
            dns: webhook.map(|url| DnsWebhook { url: url.to_string(), login, wait }),
        }))
    }
}

/// Authorities show the key in either alphabet of base64, with or without padding.
fn hmac_key(text: &str) -> Result<RawBytes, &'static str> {
    let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    let key = URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty());
    key.map(RawBytes).ok_or("not a valid HMAC key; use base64url, as the authority shows it")
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn hmac_keys_are_read_in_both_alphabets() {
        for text in ["-_8", "+/8=\n"] {
            assert_eq!(hmac_key(text), Ok(RawBytes(vec![0xfb, 0xff])));
        }
        assert!(hmac_key("\n").is_err() && hmac_key("no key").is_err());
    }

    #[test]
    fn flags_without_effect_are_refused() {
        for (line, needed) in [
            ("orch --acme --acme-eab-id a", "--acme-eab-key-file"),
            ("orch --acme --acme-dns-wait 1s", "--acme-dns-webhook"),
            ("orch --acme-dns-webhook https://dns.example", "--acme"),
        ] {
            let command = AcmeFlags::augment_args(clap::Command::new("orch"));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            let error = AcmeFlags::from_arg_matches(&matches).unwrap().config().unwrap_err();
            assert!(error.to_string().ends_with(needed), "{error}");
        }
    }
}
