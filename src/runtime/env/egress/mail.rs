//! Sends mail by SMTP, to the same addresses that restricted HTTP clients reach.

use std::fmt;

use lettre::Message;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::commands;
use lettre::transport::smtp::extension::{MailBodyParameter, MailParameter};

use super::smtp_connection::connect;
use super::{EgressError, Loopback};
use crate::root_cause;
use crate::tls::ServerTrust;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailEncryption {
    None,
    /// Fails if the server does not offer it.
    StartTls,
    Tls,
}

/// A message in plain text, and the server that takes it.
pub struct Mail {
    pub host: String,
    pub port: u16,
    pub encryption: MailEncryption,
    /// User and password.
    pub login: Option<(String, String)>,
    pub from: String,
    pub to: Vec<String>,
    pub subject: String,
    pub text: String,
}

impl fmt::Debug for Mail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mail").finish_non_exhaustive()
    }
}

pub fn is_mail_address(text: &str) -> bool {
    text.parse::<Mailbox>().is_ok()
}

impl From<smtp::Error> for EgressError {
    /// Without the text of a response, which may repeat a credential.
    fn from(error: smtp::Error) -> Self {
        Self::Failed(match error.status() {
            Some(code) => format!("the mail server answered {code}"),
            None if error.is_response() => "the mail server's response is not valid SMTP".into(),
            None => root_cause(&error),
        })
    }
}

fn format_message(mail: &Mail) -> Option<Message> {
    let mut builder = Message::builder().from(mail.from.parse().ok()?).message_id(None);
    for to in &mail.to {
        builder = builder.to(to.parse().ok()?);
    }
    builder
        .subject(mail.subject.as_str())
        .header(ContentType::TEXT_PLAIN)
        .body(mail.text.clone())
        .ok()
}

pub(super) async fn send(mail: Mail, loopback: Loopback) -> Result<Vec<String>, EgressError> {
    let message =
        format_message(&mail).ok_or_else(|| EgressError::Setup("invalid mail address".into()))?;
    let found = tokio::net::lookup_host((mail.host.clone(), mail.port)).await?;
    let allowed: Vec<_> = found.filter(|address| loopback.may_reach(address.ip())).collect();
    let mut connected = Err(EgressError::Forbidden);
    for address in allowed {
        let attempt = connect(address, &mail.host, mail.encryption, ServerTrust::Host).await;
        // A refused certificate says more than a later address that can't be reached.
        if attempt.is_ok() || !matches!(connected, Err(EgressError::Certificate(_))) {
            connected = attempt;
        }
        if connected.is_ok() {
            break;
        }
    }
    let mut connection = connected?;
    if let Some((user, password)) = mail.login {
        let credentials = Credentials::new(user, password);
        connection.auth(&[Mechanism::Plain, Mechanism::Login], &credentials).await?;
    }
    let envelope = message.envelope();
    let text = message.formatted();
    let mut addresses = envelope.to().iter().chain(envelope.from());
    let utf8 =
        addresses.any(|one| !one.to_string().is_ascii()).then_some(MailParameter::SmtpUtfEight);
    let eight_bit =
        (!text.is_ascii()).then_some(MailParameter::Body(MailBodyParameter::EightBitMime));
    let parameters = utf8.into_iter().chain(eight_bit).collect();
    connection.command(commands::Mail::new(envelope.from().cloned(), parameters)).await?;
    let mut refused = Vec::new();
    for to in envelope.to() {
        if let Err(error) = connection.command(commands::Rcpt::new(to.clone(), Vec::new())).await {
            let Some(code) = error.status() else { return Err(error.into()) };
            refused.push(format!("the mail server answered {code} for {to}"));
        }
    }
    let is_accepted = refused.len() < envelope.to().len();
    if is_accepted {
        connection.command(commands::Data).await?;
        connection.message(&text).await?;
    }
    // Sends QUIT; the message is accepted whatever the response.
    connection.abort().await;
    if is_accepted { Ok(refused) } else { Err(EgressError::Failed(refused.join("; "))) }
}
