//! Sends proxies the certificates of services with their keys: all, and all again when one comes, goes or
//! expires.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::Stream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::auth::signer::Signer;
use crate::consensus::{Consensus, View};
use crate::limits::ENDPOINTS_LEADERLESS_MS;
use crate::model::certificate::{Certificate, Origin};
use crate::model::time::Timestamp;
use crate::rpc::v1;
use crate::state::certificates::{Certificates, Covered};
use crate::state::{AccessEvent, Event};

/// Bytes of certificates in one message.
const PART_BYTES: usize = 4 << 20;
/// The longest time until all are looked at again.
const LOOK_AGAIN: Duration = Duration::from_secs(60 * 60);

/// What a proxy receives.
pub(super) type Lists = Pin<Box<dyn Stream<Item = Result<v1::CertificateList, Status>> + Send>>;

/// Hands out certificates. Clones share what they need.
#[derive(Debug, Clone)]
pub(super) struct HostCertificates {
    pub(super) consensus: Consensus,
    /// None in a cluster without certificates.
    pub(super) signer: Option<Arc<Signer>>,
    pub(super) stop: CancellationToken,
    /// While there is a stream.
    pub(super) link: Arc<Mutex<Weak<Link>>>,
}

/// Whether this server still hears from the leader: what it knows would be old.
#[derive(Debug)]
pub(super) struct Link {
    lost: CancellationToken,
    _watching: AbortOnDropHandle<()>,
}

impl HostCertificates {
    /// One stream.
    pub(super) fn stream(&self) -> Result<Lists, Status> {
        let views = self.consensus.news();
        if views.borrow().state.cluster_id() == 0 {
            return Err(Status::unavailable("this server has not joined its cluster yet"));
        }
        let link = self.link();
        let (all, parts) = (true, VecDeque::new());
        let look_at = Instant::now();
        let reader = Reader { source: self.clone(), link, views, seen: 0, all, look_at, parts };
        let lists = futures::stream::unfold(reader, |mut reader| async {
            reader.next().await.map(|list| (Ok(list), reader))
        });
        Ok(Box::pin(lists))
    }

    /// The link that all streams share.
    fn link(&self) -> Arc<Link> {
        let mut shared = self.link.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(link) = shared.upgrade().filter(|link| !link.lost.is_cancelled()) {
            return link;
        }
        let (consensus, lost) = (self.consensus.clone(), CancellationToken::new());
        let told = lost.clone();
        let watching = tokio::spawn(async move {
            consensus.cut_off(Duration::from_millis(ENDPOINTS_LEADERLESS_MS)).await;
            told.cancel();
        });
        let link = Arc::new(Link { lost, _watching: AbortOnDropHandle::new(watching) });
        *shared = Arc::downgrade(&link);
        link
    }

    /// A certificate with its key.
    fn opened(&self, one: &Certificate) -> Option<v1::HostCertificate> {
        let key = self.signer.as_ref()?.host_key(one).inspect_err(|error| {
            tracing::warn!(host = ?one.hosts.first(), "a certificate can't be opened: {error}");
        });
        Some(v1::HostCertificate {
            key: key.ok()?.to_vec().into(),
            chain: one.chain.iter().map(|der| der.0.clone().into()).collect(),
            names: one.hosts.iter().map(ToString::to_string).collect(),
        })
    }

    /// All that proxies show at this time, in messages of moderate size.
    fn lists(&self, certificates: &Certificates, now: Timestamp) -> VecDeque<v1::CertificateList> {
        let mut lists = VecDeque::from([v1::CertificateList::default()]);
        let mut bytes = 0;
        for one in shown(certificates, now).into_iter().filter_map(|one| self.opened(one)) {
            if bytes > PART_BYTES {
                lists.push_back(v1::CertificateList::default());
                bytes = 0;
            }
            bytes += one.chain.iter().map(bytes::Bytes::len).sum::<usize>() + one.key.len();
            if let Some(last) = lists.back_mut() {
                last.certificates.push(one);
            }
        }
        let last = lists.len() - 1;
        lists.iter_mut().take(last).for_each(|list| list.more = true);
        if let Some(last) = lists.back_mut() {
            last.answers = answers(certificates).collect();
        }
        lists
    }
}

/// What proxies answer authorities.
fn answers(certificates: &Certificates) -> impl Iterator<Item = (String, String)> {
    certificates.answers().map(|(token, text)| (token.clone(), text.clone()))
}

/// The certificates that are valid. What an operator has brought goes before what an authority has signed
/// for the same host names.
fn shown(certificates: &Certificates, now: Timestamp) -> Vec<&Arc<Certificate>> {
    let valid = || certificates.all().filter(|one| now < one.valid_until);
    let given: Covered<'_> = valid().filter(|one| one.origin == Origin::Given).collect();
    let is_shown = |one: &&Arc<Certificate>| {
        one.origin == Origin::Given || !one.hosts.iter().all(|host| given.has(host))
    };
    valid().filter(is_shown).collect()
}

/// What an event means for proxies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum News {
    Nothing,
    Answers,
    All,
}

impl News {
    fn of(event: &Event) -> Self {
        let Event::AccessChanged { change, .. } = event else {
            return if matches!(event, Event::Restored) { Self::All } else { Self::Nothing };
        };
        match change {
            AccessEvent::CertificateAsked => Self::Answers,
            AccessEvent::CertificateAdded
            | AccessEvent::CertificateRemoved
            | AccessEvent::KeysAdded => Self::All,
            _ => Self::Nothing,
        }
    }
}

struct Reader {
    source: HostCertificates,
    link: Arc<Link>,
    views: watch::Receiver<View>,
    /// The last event that was looked at.
    seen: u64,
    /// Whether everything is to be sent, whatever has happened.
    all: bool,
    /// When everything is sent again, since a certificate expires.
    look_at: Instant,
    /// What is still to be sent.
    parts: VecDeque<v1::CertificateList>,
}

impl Reader {
    async fn next(&mut self) -> Option<v1::CertificateList> {
        while self.parts.is_empty() {
            let seen = self.seen;
            let expired = tokio::select! {
                () = self.source.stop.cancelled() => return None,
                () = self.link.lost.cancelled() => return None,
                () = sleep_until(self.look_at) => true,
                view = self.views.wait_for(|view| view.state.last_event() > seen) => {
                    view.ok()?;
                    false
                }
            };
            let state = self.views.borrow().state.clone();
            let events = state.events_after(seen);
            let all = std::mem::take(&mut self.all) || expired;
            let news = events.map_or(News::All, |events| {
                events.iter().map(|event| News::of(&event.event)).max().unwrap_or(News::Nothing)
            });
            self.seen = state.last_event();
            let certificates = state.certificates();
            if all || news == News::All {
                let now = self.source.consensus.ground().clock.now();
                self.parts = self.source.lists(certificates, now);
                let ends = certificates.all().map(|one| one.valid_until).filter(|end| now < *end);
                let next = ends.min().map_or(LOOK_AGAIN, |end| {
                    Duration::from_millis(end.0.saturating_sub(now.0)) + Duration::from_secs(1)
                });
                self.look_at = Instant::now() + next.min(LOOK_AGAIN);
            } else if news == News::Answers {
                self.parts.push_back(v1::CertificateList {
                    answers: answers(certificates).collect(),
                    answers_only: true,
                    ..Default::default()
                });
            }
        }
        self.parts.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(hosts: &[&str], origin: Origin, until: u64) -> Certificate {
        Certificate {
            hosts: hosts.iter().map(|host| host.parse().unwrap()).collect(),
            chain: Vec::new(),
            sealed_key: Default::default(),
            origin,
            valid_from: Timestamp(0),
            valid_until: Timestamp(until),
        }
    }

    #[test]
    fn proxies_show_what_is_valid_and_first_what_was_brought() {
        let table = [
            certificate(&["*.example.org"], Origin::Given, 100),
            certificate(&["shop.example.org"], Origin::Acme, 500),
            certificate(&["a.example.net", "b.example.net"], Origin::Given, 200),
            certificate(&["b.example.net"], Origin::Acme, 500),
        ];
        let table: Certificates = table.into_iter().collect();
        let at = |now| {
            let shown = shown(&table, Timestamp(now));
            shown.iter().map(|one| one.hosts[0].to_string()).collect::<Vec<_>>()
        };
        assert_eq!(at(50), ["*.example.org", "a.example.net"]);
        assert_eq!(at(100), ["a.example.net", "shop.example.org"]);
        assert_eq!(at(200), ["b.example.net", "shop.example.org"]);
        assert!(at(500).is_empty());
    }
}
