//! Forwards the audit log to syslog and to a webhook: in order, and each row at least once.

mod certificate;
mod syslog;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use rustls::ClientConfig;
use rustls::client::Resumption;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::certificate::ClientCertificate;
use crate::api::{GaugeSources, export_expiries};
use crate::audit_log::{AuditTail, FILES};
use crate::auth::client;
use crate::auth::identity::expiries;
use crate::config::AuditExport;
use crate::env::root_cause;
use crate::observe::metrics::Metrics;
use crate::view::audit::AuditRow;

/// Interval at which the files are checked for new rows.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum delay between two attempts. Internal.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// Timeout of an attempt.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

struct AuditReceiver {
    name: &'static str,
    url: Url,
    transport: ExportTransport,
    certificate: Arc<ClientCertificate>,
}

enum ExportTransport {
    Syslog(Arc<ClientConfig>),
    Webhook(reqwest::Client, Option<String>),
}

/// Starts the configured exports, until `stop`.
pub(super) fn start(
    config: &AuditExport,
    data_dir: &Path,
    (metrics, gauges): (&Metrics, &GaugeSources),
    stop: &CancellationToken,
) -> io::Result<()> {
    for receiver in receivers(config)? {
        let (name, certificate) = (receiver.name, receiver.certificate.clone());
        let tail = AuditTail::open(data_dir.join(FILES), data_dir.join(format!("{FILES}.{name}")));
        let (position, delivered) = watch::channel(tail);
        let authorities = config.authorities.as_ref().map(|all| expiries(all.certificates()));
        metrics.audit_lost.with_label_values(&[name]).reset();
        gauges.add(move |metrics, _| {
            let tail = delivered.borrow().clone();
            // `forward` reports files that can't be read.
            if let Ok(unread) = tail.unread() {
                let rows = unread.map_or(0, |rows| (rows.end() + 1).saturating_sub(*rows.start()));
                let gauge = metrics.audit_undelivered.with_label_values(&[name]);
                gauge.set(i64::try_from(rows).unwrap_or(i64::MAX));
            }
            let own = certificate.current().map(|own| expiries(&own.cert));
            export_expiries(metrics, "audit_cert", own.unwrap_or_default());
            export_expiries(metrics, "audit_ca", authorities.clone().unwrap_or_default());
        });
        let forwarding = forward(receiver, position, metrics.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(forwarding));
    }
    Ok(())
}

fn receivers(config: &AuditExport) -> io::Result<Vec<AuditReceiver>> {
    let tls = || {
        let certificate = ClientCertificate::new(config.certificate.clone());
        let mut tls = client::config(config.authorities.as_ref()).map_err(io::Error::other)?;
        tls.client_auth_cert_resolver = certificate.clone();
        // A resumed session would not show a renewed certificate.
        tls.resumption = Resumption::disabled();
        io::Result::Ok((tls, certificate))
    };
    let mut receivers = Vec::new();
    if let Some(url) = config.syslog.clone() {
        let (mut tls, certificate) = tls()?;
        tls.alpn_protocols.clear();
        let transport = ExportTransport::Syslog(Arc::new(tls));
        receivers.push(AuditReceiver { name: "syslog", url, transport, certificate });
    }
    if let Some(url) = config.webhook.clone() {
        let (tls, certificate) = tls()?;
        let mut http = reqwest::Client::builder().redirect(Policy::none());
        if url.host_str().is_some_and(client::is_loopback) {
            // A proxy would reach its own host, and may see the token in clear text.
            http = http.no_proxy();
        }
        let http = http.tls_backend_preconfigured(tls).build().map_err(io::Error::other)?;
        let transport = ExportTransport::Webhook(http, config.token.clone());
        receivers.push(AuditReceiver { name: "webhook", url, transport, certificate });
    }
    Ok(receivers)
}

async fn forward(receiver: AuditReceiver, position: watch::Sender<AuditTail>, metrics: Metrics) {
    let name = receiver.name;
    let mut pause: Option<(Duration, String)> = None;
    // The number of the row that the receiver has to get next.
    let mut next = None;
    let number = |line: &String| Some(serde_json::from_str::<AuditRow>(line).ok()?.number);
    loop {
        let mut ahead = position.borrow().clone();
        let round = async {
            let read = move || ahead.read().map(|rows| (rows, ahead));
            let (rows, ahead) = tokio::task::spawn_blocking(read).await??;
            if let Some(first) = rows.first().and_then(number) {
                let lost = first.saturating_sub(next.unwrap_or(first));
                next = next.max(Some(first));
                if lost > 0 {
                    tracing::warn!(
                        "{lost} rows of the audit log were deleted before its {name} got them"
                    );
                    metrics.audit_lost.with_label_values(&[name]).inc_by(lost);
                }
            }
            if !rows.is_empty() {
                let sent = tokio::time::timeout(SEND_TIMEOUT, receiver.send(&rows)).await;
                receiver
                    .certificate
                    .finish_attempt(sent.unwrap_or_else(|late| Err(late.into())))?;
                next = next.max(rows.last().and_then(number).map(|last| last.saturating_add(1)));
                let done = ahead.clone();
                tokio::task::spawn_blocking(move || done.mark_delivered()).await??;
            }
            io::Result::Ok(ahead)
        };
        match round.await {
            Ok(ahead) => {
                position.send_replace(ahead);
                if pause.take().is_some() {
                    tracing::info!("the audit log reaches its {name} again");
                }
            }
            Err(error) => {
                // Another cause may need another remedy.
                let cause = error.to_string();
                if pause.as_ref().is_none_or(|(_, known)| *known != cause) {
                    tracing::warn!("can't send the audit log to its {name}: {cause}; retrying");
                }
                pause = Some((
                    pause.map_or(POLL_INTERVAL, |(time, _)| RETRY_DELAY_MAX.min(2 * time)),
                    cause,
                ));
            }
        }
        tokio::time::sleep(pause.as_ref().map_or(POLL_INTERVAL, |(time, _)| *time)).await;
    }
}

impl AuditReceiver {
    async fn send(&self, rows: &[String]) -> io::Result<()> {
        match &self.transport {
            ExportTransport::Syslog(tls) => {
                syslog::send(&self.url, (tls, &self.certificate), rows).await
            }
            ExportTransport::Webhook(http, token) => {
                let mut request =
                    http.post(self.url.clone()).header(CONTENT_TYPE, "application/x-ndjson");
                if let Some(token) = token {
                    request = request.bearer_auth(token);
                }
                // The URL may have a secret.
                let answer = request.body(rows.join("\n") + "\n").send().await;
                let answer =
                    answer.map_err(|error| io::Error::other(root_cause(&error.without_url())))?;
                match answer.status() {
                    status if status.is_success() => Ok(()),
                    status => Err(io::Error::other(format!("it answered {status}"))),
                }
            }
        }
    }
}
