//! Checks and opens the destinations of receivers. They are credentials, so no error repeats one.

use crate::env::egress::{Loopback, Mail, MailEncryption, Url, is_forbidden, is_mail_address};
use crate::model::notification::{Receiver, ReceiverKind};
use crate::model::url::names_loopback;
use crate::model::workflow::WebhookTarget;
use crate::secrets::vault::Vault;
use crate::view::notification::ReceiverDestination;

/// Returns its type, and whether it names a loopback address.
///
/// # Errors
/// The field that is not valid.
pub fn check_destination(to: &ReceiverDestination) -> Result<(ReceiverKind, bool), &'static str> {
    let kind = ReceiverKind::ALL.into_iter().find(|kind| kind.as_str() == to.kind);
    let kind = kind.ok_or("type must be webhook, slack, email, alertmanager or heartbeat")?;
    let only_url =
        ReceiverDestination { kind: to.kind.clone(), url: to.url.clone(), ..Default::default() };
    let url = if kind == ReceiverKind::Email {
        empty_mail(to)?;
        smtp_url(to)
    } else if *to != only_url {
        return Err("email and smtp settings need the type email; remove them");
    } else if WebhookTarget::is_address(&to.url) && Url::parse(&to.url).is_ok() {
        to.url.clone()
    } else {
        return Err("url is not a valid address; use for example https://chat.example/hook");
    };
    if is_forbidden(&url, Loopback::Allowed) {
        return Err("the address is link-local, multicast or unspecified; use another one");
    }
    Ok((kind, names_loopback(&url)))
}

fn smtp_url(to: &ReceiverDestination) -> String {
    format!("smtp://{}", to.smtp)
}

/// A mail without subject and text.
pub(super) fn empty_mail(to: &ReceiverDestination) -> Result<Mail, &'static str> {
    const SERVER: &str = "smtp must be HOST:PORT, for example mail.example:587";
    if !to.url.is_empty() {
        return Err("url has no effect with the type email; remove it");
    }
    let url = Url::parse(&smtp_url(to)).ok().filter(|_| !to.smtp.contains(['/', '@', '?', '#']));
    let url = url.ok_or(SERVER)?;
    let (host, port) = url.host_str().zip(url.port()).ok_or(SERVER)?;
    let is_loopback = names_loopback(url.as_str());
    let encryption = match (to.smtp_tls.as_str(), port, is_loopback) {
        ("tls", ..) | ("", 465, _) => MailEncryption::Tls,
        ("none", ..) | ("", _, true) => MailEncryption::None,
        ("starttls" | "", ..) => MailEncryption::StartTls,
        _ => return Err("smtp_tls must be starttls, tls or none"),
    };
    if to.smtp_user.is_empty() != to.smtp_password.is_empty() {
        return Err("smtp_user and smtp_password need each other; set both");
    }
    let login =
        (!to.smtp_user.is_empty()).then(|| (to.smtp_user.clone(), to.smtp_password.clone()));
    if login.is_some() && encryption == MailEncryption::None && !is_loopback {
        return Err("smtp_password would be sent in clear text; set smtp_tls to starttls or tls");
    }
    let first = to.email.first().filter(|_| to.email.iter().all(|one| is_mail_address(one)));
    let first = first.ok_or("email is not a valid address; use for example ops@example.com")?;
    let from = if to.smtp_from.is_empty() { first } else { &to.smtp_from };
    if !is_mail_address(from) {
        return Err("smtp_from is not a valid address; use for example orch@example.com");
    }
    Ok(Mail {
        host: host.trim_matches(['[', ']']).to_owned(),
        port,
        encryption,
        login,
        from: from.clone(),
        to: to.email.clone(),
        subject: String::new(),
        text: String::new(),
    })
}

/// The destination in clear text.
///
/// # Errors
/// No server that answers has its key.
pub async fn open_destination(
    vault: &Vault,
    receiver: &Receiver,
) -> Result<ReceiverDestination, String> {
    let keyring = vault.keyring_with(&[receiver.sealed_by()]).await;
    let keyring = keyring.map_err(|error| error.to_string())?;
    let plain = keyring.open(&receiver.id.purpose(), &receiver.sealed.0).ok();
    let opened = plain.and_then(|plain| serde_json::from_slice(&plain).ok());
    opened.ok_or_else(|| "the sealed destination is damaged; put the receiver again".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_leaves_the_host_only_encrypted() {
        for (smtp, tls, expected) in [
            ("mail.example:587", "", Some(MailEncryption::StartTls)),
            ("mail.example:465", "", Some(MailEncryption::Tls)),
            ("[::1]:25", "", Some(MailEncryption::None)),
            ("mail.example:25", "none", None),
            ("localhost:25@mail.example:25", "", None),
            ("mail.example", "", None),
        ] {
            let to = ReceiverDestination {
                email: vec!["ops@example.com".into()],
                smtp: smtp.into(),
                smtp_tls: tls.into(),
                smtp_user: "ann".into(),
                smtp_password: "hush-1".into(),
                ..Default::default()
            };
            assert_eq!(empty_mail(&to).ok().map(|mail| mail.encryption), expected, "{smtp}");
        }
    }
}
