//! Certificates of services, which all proxies share, and the leader's ACME account and challenges.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::format::SECOND;
use super::table::{Change, Table};
use super::{AccessEvent, ApplyContext, Event, Rejected, RejectedCode, Reply, State};
use crate::limits::{ACME_ANSWERS_MAX, CERTIFICATE_BYTES_MAX, CERTIFICATES_MAX};
use crate::model::access::KeyId;
use crate::model::certificate::{AcmeAccount, Certificate, IssuanceFailure};
use crate::model::expose::HostPattern;
use crate::model::work;

/// A change of the certificates of services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateChange {
    /// Adds one, or replaces the one with the same first host name.
    Put(Certificate),
    /// Removes the one whose first host name this is.
    Remove(HostPattern),
    /// Records the ACME account.
    SetAccount(AcmeAccount),
    /// The responses of proxies to ACME challenges, by token; replaces all others.
    SetAnswers(Vec<(String, String)>),
    /// An authority has not issued a certificate.
    Failed(IssuanceFailure),
}

impl Change for CertificateChange {
    fn name(&self) -> &'static str {
        "change_certificates"
    }

    fn format(&self) -> u32 {
        SECOND
    }

    fn base_work(&self, _: &State) -> u64 {
        work::of(self)
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        context.change_certificates(self)
    }
}

/// The table of all certificates of services.
#[derive(Debug, Clone, Default)]
pub struct CertificateTable {
    by_host: OrdMap<HostPattern, Arc<Certificate>>,
    account: Option<Arc<AcmeAccount>>,
    answers: OrdMap<String, String>,
    failures: OrdMap<HostPattern, IssuanceFailure>,
}

/// The host names of some certificates.
#[derive(Debug, Default)]
pub struct CoveredHosts<'a> {
    hosts: BTreeSet<&'a HostPattern>,
    /// Domains with a wildcard certificate.
    domains: BTreeSet<&'a str>,
}

impl CoveredHosts<'_> {
    /// Whether one of them is for this host.
    pub fn has(&self, host: &HostPattern) -> bool {
        let domain = host.as_str().split_once('.').map(|(_, domain)| domain);
        self.hosts.contains(host) || domain.is_some_and(|domain| self.domains.contains(domain))
    }
}

impl<'a> FromIterator<&'a Arc<Certificate>> for CoveredHosts<'a> {
    fn from_iter<T: IntoIterator<Item = &'a Arc<Certificate>>>(certificates: T) -> Self {
        let hosts: BTreeSet<_> = certificates.into_iter().flat_map(|one| &one.hosts).collect();
        let domains = hosts.iter().filter_map(|host| host.domain()).collect();
        Self { hosts, domains }
    }
}

impl FromIterator<Certificate> for CertificateTable {
    fn from_iter<T: IntoIterator<Item = Certificate>>(certificates: T) -> Self {
        let mut table = Self::default();
        certificates.into_iter().for_each(|one| table.put(Arc::new(one)));
        table
    }
}

/// A row of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum CertificateRow {
    Certificate(Arc<Certificate>),
    Account(Arc<AcmeAccount>),
    Answer(String, String),
    Failure(IssuanceFailure),
}

impl CertificateTable {
    /// All, by their first host name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Certificate>> {
        self.by_host.values()
    }

    /// The account at an authority with this directory.
    pub fn account(&self, directory: &str) -> Option<&Arc<AcmeAccount>> {
        self.account.as_ref().filter(|account| account.directory == directory)
    }

    /// The responses of proxies to ACME challenges, by token.
    pub fn answers(&self) -> impl Iterator<Item = (&String, &String)> {
        self.answers.iter()
    }

    /// Hosts for which issuance has failed recently.
    pub fn failures(&self) -> impl Iterator<Item = &IssuanceFailure> {
        self.failures.values()
    }

    /// Why a host has no certificate.
    pub fn failure(&self, host: &HostPattern) -> Option<&IssuanceFailure> {
        self.failures.get(host)
    }

    fn put(&mut self, one: Arc<Certificate>) {
        if let Some(host) = one.hosts.first() {
            self.failures.remove(host);
            self.by_host.insert(host.clone(), one);
        }
    }
}

impl Table for CertificateTable {
    type Row = CertificateRow;

    fn rows(&self) -> impl Iterator<Item = CertificateRow> {
        let certificates = self.by_host.values().cloned().map(CertificateRow::Certificate);
        let account = self.account.clone().map(CertificateRow::Account);
        let answers = self.answers.iter();
        let answers =
            answers.map(|(token, text)| CertificateRow::Answer(token.clone(), text.clone()));
        let failures = self.failures.values().cloned().map(CertificateRow::Failure);
        certificates.chain(account).chain(answers).chain(failures)
    }

    fn put_row(&mut self, row: CertificateRow) {
        match row {
            CertificateRow::Certificate(one) => self.put(one),
            CertificateRow::Account(account) => self.account = Some(account),
            CertificateRow::Answer(token, text) => drop(self.answers.insert(token, text)),
            CertificateRow::Failure(failure) => {
                self.failures.insert(failure.host.clone(), failure);
            }
        }
    }

    /// Shifts the retry times after failures. Certificates are dated by their authorities.
    fn shift_times(&mut self, by: i64) {
        super::time::change_each(&mut self.failures, |one| one.again_at = one.again_at.shifted(by));
    }

    fn needed_keys(&self) -> Vec<KeyId> {
        self.by_host.values().filter_map(|one| one.sealed_by()).collect()
    }

    /// Current entries are newer and stay; missing ones are added if the servers have their key.
    fn merge_current(&mut self, now: &State, _: bool) {
        let opens = |id: &KeyId| now.access.signer().is_none() || now.has_key(id);
        let restored = std::mem::replace(self, now.certificates.clone());
        for (host, one) in restored.by_host {
            if one.sealed_by().is_none_or(|id| opens(&id)) {
                self.by_host.entry(host).or_insert(one);
            }
        }
        let account = restored.account.filter(|one| one.sealed.0.first_chunk().is_none_or(opens));
        self.account = self.account.take().or(account);
    }
}

fn refused(code: RejectedCode, message: impl Into<String>) -> Result<Reply, Rejected> {
    Err(Rejected::new(code, message))
}

impl ApplyContext<'_> {
    fn change_certificates(&mut self, change: &CertificateChange) -> Result<Reply, Rejected> {
        let table = &mut self.state.certificates;
        let concerned = match change {
            CertificateChange::Put(one) => {
                let Some(host) = one.hosts.first() else {
                    return refused(RejectedCode::Invalid, "the certificate is for no host name");
                };
                let bytes = one.chain.iter().map(|der| der.0.len()).sum::<usize>();
                if bytes + one.sealed_key.0.len() > CERTIFICATE_BYTES_MAX {
                    let message = format!(
                        "the certificate has more than {CERTIFICATE_BYTES_MAX} bytes, the limit"
                    );
                    return refused(RejectedCode::TooLarge, message);
                }
                if !table.by_host.contains_key(host) && table.by_host.len() >= CERTIFICATES_MAX {
                    let message = format!("there are {CERTIFICATES_MAX} certificates, the limit");
                    return refused(RejectedCode::TooLarge, message);
                }
                table.put(Arc::new(one.clone()));
                host.to_string()
            }
            CertificateChange::Remove(host) => {
                if table.by_host.remove(host).is_none() {
                    return Err(Rejected::not_found("certificate", host));
                }
                host.to_string()
            }
            CertificateChange::SetAccount(account) => {
                table.account = Some(Arc::new(account.clone()));
                return Ok(Reply::Done);
            }
            CertificateChange::SetAnswers(answers) => {
                table.answers = answers.iter().take(ACME_ANSWERS_MAX).cloned().collect();
                String::new()
            }
            CertificateChange::Failed(failure) => {
                table.failures.insert(failure.host.clone(), failure.clone());
                while table.failures.len() > CERTIFICATES_MAX {
                    let Some(first) = table.failures.keys().next().cloned() else { break };
                    table.failures.remove(&first);
                }
                return Ok(Reply::Done);
            }
        };
        let change = match change {
            CertificateChange::Put(_) => AccessEvent::CertificateAdded,
            CertificateChange::Remove(_) => AccessEvent::CertificateRemoved,
            _ => AccessEvent::CertificateAsked,
        };
        self.emit(Event::AccessChanged { change, name: concerned });
        Ok(Reply::Done)
    }
}
