//! Access to the cluster: its certificate authorities, join tokens, API tokens, and revoked
//! certificates of members.
//!
//! The folder also has `roles`. May use only what the package shares.

pub mod declared;
pub mod readmission;
pub mod roles;
mod sessions;

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use super::format::{FORMAT_MIN, Rule};
use super::machine::cost;
use super::machine::event::{AccessEvent, Event};
use super::machine::rejected::format_list;
use super::machine::table::{Change, Table};
use super::machine::time::{change_each, shift_all};
use super::{ApplyContext, HeldGaps, Rejected, RejectedCode, Reply, State};
use crate::limits::{
    API_TOKENS_MAX, AUTHORITIES_MAX, JOIN_TOKEN_KEPT_MS, JOIN_TOKENS_MAX, USER_LOGINS_MAX,
};
use crate::model::access::issuer::{TokenHolder, User};
use crate::model::access::{
    ANONYMOUS_TOKEN, Admission, ApiToken, Authority, BrowserSession, Digest, IssuedCertificate,
    JoinToken, KeyId, MemberId, MemberRole, Permission,
};
use crate::model::name::{NodeName, ProjectName, ServerName, TokenName};
use crate::model::nodes::node::NodeState;
use crate::model::reason::Reason;
use crate::model::time::{Millis, TimeShift, Timestamp};
use crate::model::values::work;

/// A change of authorities, members or tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Makes the cluster secure: its first authority.
    FoundAuthority {
        /// The authority.
        authority: Authority,
        /// The server that made it, and needs no admission.
        founder: MemberId,
    },
    /// Replaces the authority that signs.
    RotateAuthority {
        /// The new one.
        authority: Authority,
        /// The creation time of the current one, which must still be the signer.
        after: Timestamp,
        /// Until when the current one is trusted.
        until: Timestamp,
    },
    /// Creates a join token.
    CreateJoinToken {
        /// The token.
        token: JoinToken,
        /// Whether to end all others of the same role.
        rotate: bool,
    },
    /// Admits a member with a join token.
    Admit {
        /// The digest of the token's secret.
        token: Digest,
        /// The member.
        member: MemberId,
        /// The digest of its public key.
        key: Digest,
    },
    /// Records the agent that runs in a server's process; that server signs its certificate.
    AdmitOwn {
        /// The agent.
        member: MemberId,
        /// The number in its certificate.
        issue: u64,
    },
    /// Refuses all certificates that a member has.
    Revoke {
        /// The member.
        member: MemberId,
    },
    /// Creates an API token.
    CreateToken {
        /// The token.
        token: ApiToken,
        /// Whether to replace one of the same name.
        replace: bool,
    },
    /// Ends an API token.
    RevokeToken {
        /// Its name.
        name: TokenName,
    },
    /// Admits a member that has proved a shared secret to the proposing server.
    AdmitBySecret {
        /// The member.
        member: MemberId,
        /// The digest of its public key.
        key: Digest,
    },
    /// Replaces the token of `--admin-token-file`, unless this one was declared before.
    DeclareToken {
        /// The digest of its secret.
        digest: Digest,
    },
    /// Records the certificate that an agent or proxy is about to get.
    RecordCertificate {
        /// The member.
        member: MemberId,
        /// The number of its admission.
        issue: u64,
        /// The certificate's key and expiry.
        certificate: IssuedCertificate,
    },
    /// Logs a browser out.
    EndSession {
        /// The token with which it has logged in.
        token: TokenName,
        session: BrowserSession,
    },
}

impl Change for AccessChange {
    fn name(&self) -> &'static str {
        "change_access"
    }

    fn format(&self) -> u32 {
        match self {
            Self::EndSession { .. } => Rule::EndedSessions.format(),
            Self::CreateToken { token, .. } if token.allow.contains(&Permission::REVEAL_JOB) => {
                Rule::RevealedJobs.format()
            }
            _ => FORMAT_MIN,
        }
    }

    fn base_work(&self, state: &State) -> u64 {
        work::of(self) + state.access.rows_count() as u64 * cost::LOOKUP
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        context.change_access(self)
    }
}

/// The table of authorities, members and tokens.
#[derive(Debug, Clone, Default)]
pub struct AccessTable {
    /// The signing authority first, then its predecessors.
    authorities: Vector<Arc<Authority>>,
    join_tokens: OrdMap<Digest, JoinToken>,
    members: OrdMap<MemberId, Admission>,
    tokens: OrdMap<TokenName, Arc<ApiToken>>,
    /// Oldest first.
    secret_admissions: Vector<declared::SecretAdmission>,
    /// The tokens of `--admin-token-file` so far, oldest first.
    declared_tokens: Vector<Digest>,
    ended_sessions: OrdMap<TokenName, Arc<sessions::EndedSessions>>,
    /// Derived from `tokens`.
    by_digest: OrdMap<Digest, TokenName>,
}

/// A row of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum AccessRow {
    Authority(Arc<Authority>),
    JoinToken(JoinToken),
    Member(MemberId, Admission),
    Token(Arc<ApiToken>),
    SecretAdmission(declared::SecretAdmission),
    DeclaredToken(Digest),
    EndedSessions(TokenName, Arc<sessions::EndedSessions>),
}

impl AccessTable {
    /// The authority that signs; none in a cluster that is not secure.
    pub fn signer(&self) -> Option<&Arc<Authority>> {
        self.authorities.front()
    }

    /// The authorities whose certificates are accepted at `now`; the signing one first.
    pub fn trusted(&self, now: Timestamp) -> impl Iterator<Item = &Arc<Authority>> {
        let valid = move |one: &&Arc<Authority>| one.trusted_until.is_none_or(|end| now < end);
        self.authorities.iter().filter(valid)
    }

    /// Whether a member's certificate is refused: it was revoked, or the name belongs to a member
    /// that was admitted later.
    pub fn refuses(&self, member: &MemberId, issue: u64) -> bool {
        self.members.get(member).is_some_and(|admission| issue < admission.valid_from)
    }

    /// Whether a member of this name has a certificate that is accepted.
    pub fn has_admitted(&self, member: &MemberId) -> bool {
        self.members.get(member).is_some_and(|admission| admission.issue >= admission.valid_from)
    }

    /// Whether a member was admitted with this public key, and still is one.
    pub fn has_admitted_key(&self, member: &MemberId, key: &Digest) -> bool {
        self.has_admitted(member) && self.members.get(member).is_some_and(|one| one.key == *key)
    }

    /// Refuses a join token that the cluster does not know.
    ///
    /// # Errors
    /// What is wrong and what to do.
    pub fn check_join_token(&self, digest: &Digest, role: MemberRole) -> Result<(), Rejected> {
        if self.join_tokens.contains_key(digest) {
            return Ok(());
        }
        let message = format!(
            "the join token is not known to this cluster; create another on a server: orch token \
             join --role {role}"
        );
        Err(Rejected::new(RejectedCode::Invalid, message))
    }

    /// The lowest issue number of a member's certificates that is accepted.
    pub fn valid_from(&self, member: &MemberId) -> u64 {
        self.members.get(member).map_or(0, |admission| admission.valid_from)
    }

    /// The token with a secret of this digest.
    pub fn token_of(&self, digest: &Digest) -> Option<&Arc<ApiToken>> {
        self.by_digest.get(digest).and_then(|name| self.tokens.get(name))
    }

    /// The token of this name.
    pub fn token(&self, name: &TokenName) -> Option<&Arc<ApiToken>> {
        self.tokens.get(name)
    }

    /// The token that applies to requests without a token, if any.
    pub fn anonymous_token(&self) -> Option<&Arc<ApiToken>> {
        ANONYMOUS_TOKEN.parse().ok().and_then(|name: TokenName| self.tokens.get(&name))
    }

    /// All API tokens by name.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<ApiToken>> {
        self.tokens.values()
    }

    /// The join tokens that can still be used at `now`.
    pub fn join_tokens(&self, now: Timestamp) -> impl Iterator<Item = &JoinToken> {
        let valid = move |token: &&JoinToken| {
            !token.ended && now < token.expires_at && token.uses_left != Some(0)
        };
        self.join_tokens.values().filter(valid)
    }

    /// The keys that have sealed the authorities.
    pub fn sealed_by(&self) -> impl Iterator<Item = KeyId> {
        self.authorities.iter().filter_map(|one| one.sealed_by())
    }

    /// Ends the logins that match `is_over`.
    pub(super) fn end_logins(&mut self, is_over: impl Fn(&User, &ApiToken) -> bool) {
        for token in self.tokens.clone().values() {
            if token
                .holder
                .as_ref()
                .and_then(TokenHolder::user)
                .is_some_and(|user| is_over(user, token))
            {
                self.drop_token(&token.name);
            }
        }
    }

    /// Before a new login: ends those that have expired, and the oldest of its user.
    fn evict_logins(&mut self, new: &ApiToken, now: Timestamp, held: &HeldGaps) {
        let subject = |token: &ApiToken| token.holder.as_ref().map(TokenHolder::subject);
        let user = subject(new);
        let mut own: Vec<_> = self.tokens().filter(|one| subject(one) == user).cloned().collect();
        own.sort_by_key(|token| std::cmp::Reverse(token.created_at));
        let surplus = own.get(USER_LOGINS_MAX - 1..).unwrap_or_default();
        self.end_logins(|_, token| {
            token.has_expired(now - held.delay(token.created_at))
                || surplus.iter().any(|old| old.name == token.name)
        });
    }

    /// The number of tokens that a change may have to scan.
    pub(super) fn rows_count(&self) -> usize {
        self.tokens.len() + self.join_tokens.len() + self.ended_sessions.len()
    }

    pub(super) fn put_token(&mut self, token: Arc<ApiToken>) {
        self.drop_token(&token.name.clone());
        if token.name.as_str() != ANONYMOUS_TOKEN {
            self.by_digest.insert(token.digest, token.name.clone());
        }
        self.tokens.insert(token.name.clone(), token);
    }

    fn drop_token(&mut self, name: &TokenName) -> bool {
        let Some(token) = self.tokens.remove(name) else { return false };
        self.by_digest.remove(&token.digest);
        true
    }
}

impl Table for AccessTable {
    type Row = AccessRow;

    fn rows(&self) -> impl Iterator<Item = AccessRow> {
        let authorities = self.authorities.iter().cloned().map(AccessRow::Authority);
        let join_tokens = self.join_tokens.values().cloned().map(AccessRow::JoinToken);
        let members = self.members.iter();
        let members =
            members.map(|(member, admission)| AccessRow::Member(member.clone(), admission.clone()));
        let tokens = self.tokens.values().cloned().map(AccessRow::Token);
        let admissions = self.secret_admissions.iter().cloned().map(AccessRow::SecretAdmission);
        let declared = self.declared_tokens.iter().copied().map(AccessRow::DeclaredToken);
        let ended = self.ended_sessions.iter();
        let ended =
            ended.map(|(token, ended)| AccessRow::EndedSessions(token.clone(), ended.clone()));
        authorities
            .chain(join_tokens)
            .chain(members)
            .chain(tokens)
            .chain(admissions)
            .chain(declared)
            .chain(ended)
    }

    fn put_row(&mut self, row: AccessRow) {
        match row {
            AccessRow::Authority(authority) => self.authorities.push_back(authority),
            AccessRow::JoinToken(token) => {
                self.join_tokens.insert(token.digest, token);
            }
            AccessRow::Member(member, admission) => {
                self.members.insert(member, admission);
            }
            AccessRow::Token(token) => self.put_token(token),
            AccessRow::SecretAdmission(entry) => self.secret_admissions.push_back(entry),
            AccessRow::DeclaredToken(digest) => self.declared_tokens.push_back(digest),
            AccessRow::EndedSessions(token, ended) => {
                self.ended_sessions.insert(token, ended);
            }
        }
    }

    /// Shifts the expiry of tokens, and of the trust in former authorities.
    fn shift_times(&mut self, by: &TimeShift) {
        for authority in self.authorities.iter_mut() {
            shift_all(&mut Arc::make_mut(authority).trusted_until, by);
        }
        for entry in self.secret_admissions.iter_mut() {
            shift_all([&mut entry.since], by);
        }
        change_each(&mut self.join_tokens, |token| {
            token.expires_at = token.expires_at.shifted(by.of(token.created_at));
            token.created_at = by.apply(token.created_at);
        });
        // The others stay equal, so that their open connections continue.
        change_each(&mut self.tokens, |token| {
            if token.expires_at.is_some() {
                let token = Arc::make_mut(token);
                token.expires_at = token.expires_at.map(|at| at.shifted(by.of(token.created_at)));
                token.created_at = by.apply(token.created_at);
            }
        });
    }

    fn needed_keys(&self) -> Vec<KeyId> {
        self.sealed_by().collect()
    }

    /// Access stays as it is, so that nothing that was revoked since comes back. Only a backup of
    /// another cluster adds its tokens, without logins and those of its servers.
    fn merge_current(&mut self, now: &State, from_other_cluster: bool) {
        let restored = std::mem::replace(self, now.access.clone());
        if from_other_cluster {
            for token in restored.tokens.values() {
                let is_left = token.holder.is_some()
                    || token.created_by == declared::TOKEN_CREATOR
                    || (now.has(Rule::NoForeignServerTokens) && token.is_server_admin_token());
                if !is_left && !self.tokens.contains_key(&token.name) {
                    self.put_token(token.clone());
                }
            }
        }
    }

    fn project_contents(&self, project: &ProjectName) -> Option<String> {
        let tokens = self.tokens().filter(|token| token.project.as_ref() == Some(project));
        format_list(("token", "tokens"), tokens.map(|token| &token.name))
    }

    /// The deletion revokes the project's tokens itself, since each needs an event.
    fn project_removal_work(&self, _: &ProjectName) -> u64 {
        self.rows_count() as u64 * cost::SCAN
    }
}

fn refused(code: RejectedCode, message: impl Into<String>) -> Result<Reply, Rejected> {
    Err(Rejected::new(code, message))
}

impl ApplyContext<'_> {
    pub(super) fn change_access(&mut self, change: &AccessChange) -> Result<Reply, Rejected> {
        let now = self.stamp.at;
        let created_at = match change {
            AccessChange::CreateToken { token, .. } => token.created_at,
            AccessChange::CreateJoinToken { token, .. } => token.created_at,
            _ => now,
        };
        if self.is_from_before_set_time(created_at) {
            return refused(
                RejectedCode::Conflict,
                "cluster time was set back meanwhile; try again",
            );
        }
        match change {
            AccessChange::FoundAuthority { authority, founder } => {
                if self.state.access.signer().is_some() {
                    let message = "this cluster has a certificate authority already";
                    return refused(RejectedCode::Conflict, message);
                }
                // Until now, any client that reached the cluster could have created tokens.
                self.state.access = AccessTable::default();
                self.state.roles = Default::default();
                self.state.access.authorities.push_front(Arc::new(authority.clone()));
                self.state.access.members.insert(founder.clone(), Admission::default());
                self.emit_access(AccessEvent::AuthorityCreated, "");
                self.begin_separation();
                Ok(Reply::Done)
            }
            AccessChange::RotateAuthority { authority, after, until } => {
                self.rotate_authority(authority, *after, *until)
            }
            AccessChange::CreateJoinToken { token, rotate } => {
                let held = self.state.held_gaps(now);
                let tokens = &mut self.state.access.join_tokens;
                // Ended ones are kept for a while, to say why they are refused.
                let keep = |token: &JoinToken| {
                    now < token.expires_at
                        + held.delay(token.created_at)
                        + Millis(JOIN_TOKEN_KEPT_MS)
                };
                let old = tokens.values().filter(|token| !keep(token));
                let old: Vec<_> = old.map(|token| token.digest).collect();
                if tokens.len() - old.len() >= JOIN_TOKENS_MAX {
                    let message = format!("there are {JOIN_TOKENS_MAX} join tokens, the limit");
                    return refused(RejectedCode::TooLarge, message);
                }
                old.iter().for_each(|digest| {
                    tokens.remove(digest);
                });
                if *rotate {
                    let others = tokens.iter().map(|(digest, old)| (*digest, old.clone()));
                    *tokens = others
                        .map(|(digest, old)| {
                            let ended = old.ended || old.role == token.role;
                            (digest, JoinToken { ended, ..old })
                        })
                        .collect();
                }
                tokens.insert(token.digest, token.clone());
                self.emit_access(AccessEvent::JoinTokenCreated, token.role.as_str());
                Ok(Reply::Done)
            }
            AccessChange::Admit { token, member, key } => self.admit(token, member, *key),
            AccessChange::AdmitBySecret { member, key } => self.admit_by_secret(member, *key),
            AccessChange::DeclareToken { digest } => self.declare_token(*digest),
            AccessChange::RecordCertificate { member, issue, certificate } => {
                self.record_certificate(member, *issue, *certificate)
            }
            AccessChange::AdmitOwn { member, issue } => {
                if !self.state.access.has_admitted(member) {
                    let known = self.state.access.members.get(member).cloned().unwrap_or_default();
                    let admission = Admission { issue: *issue, ..known };
                    self.state.access.members.insert(member.clone(), admission);
                    self.emit_access(AccessEvent::MemberAdmitted, member.to_string());
                }
                Ok(Reply::Done)
            }
            AccessChange::Revoke { member } => self.revoke(member),
            AccessChange::CreateToken { token, replace } => {
                let mut access = self.state.access.clone();
                if let Some(user) = token.holder.as_ref().and_then(TokenHolder::user) {
                    let issuer = self.state.roles.issuer(&user.issuer);
                    issuer.ok_or_else(|| Rejected::not_found("issuer", &user.issuer))?;
                    access.evict_logins(token, now, &self.state.held_gaps(now));
                }
                let known = access.tokens.get(&token.name);
                let name = &token.name;
                if !replace && known.is_some_and(|known| !known.has_expired(now)) {
                    let message = format!(
                        "token {name} exists already; choose another name, or end it first: orch \
                         token revoke {name}"
                    );
                    return refused(RejectedCode::Conflict, message);
                }
                if known.is_none() && access.tokens.len() >= API_TOKENS_MAX {
                    let message = format!("there are {API_TOKENS_MAX} tokens, the limit");
                    return refused(RejectedCode::TooLarge, message);
                }
                access.put_token(Arc::new(token.clone()));
                self.state.access = access;
                token.project.iter().for_each(|project| self.state.ensure_project(project, now));
                self.emit_access(AccessEvent::TokenCreated, name.as_str());
                Ok(Reply::Done)
            }
            AccessChange::RevokeToken { name } => {
                self.record_revocation(name);
                if !self.state.access.drop_token(name) {
                    return Err(Rejected::not_found("token", name));
                }
                if self.state.has(Rule::RevokedRoles) {
                    self.end_roles_of(name);
                }
                self.emit_access(AccessEvent::TokenRevoked, name.as_str());
                Ok(Reply::Done)
            }
            AccessChange::EndSession { token, session } => {
                self.state.access.end_session(token, *session, now).map(|()| Reply::Done)
            }
        }
    }

    /// Roles are given to a name, which the next token may have.
    fn end_roles_of(&mut self, token: &TokenName) {
        self.work.add_each(self.state.roles.unbind_token(token), cost::LOOKUP);
        let memberships = self.state.projects.memberships(token).cloned().unwrap_or_default();
        for name in memberships.keys() {
            let Some(known) = self.state.projects.get(name) else { continue };
            let mut project = (**known).clone();
            self.work.add(cost::ROW + work::of(&project.settings));
            project.settings.members.remove(token);
            self.state.put_project(project);
        }
    }

    /// Revokes the tokens of servers that are no members, which a restore in format 2 has added.
    pub(super) fn revoke_tokens_of_other_servers(&mut self) {
        let access = self.state.access.clone();
        for token in access.tokens() {
            let Some(name) = token.created_by.strip_prefix("server ") else { continue };
            if !access.has_admitted(&MemberId { role: MemberRole::Server, name: name.to_owned() }) {
                self.state.access.drop_token(&token.name);
                self.emit_access(AccessEvent::TokenRevoked, token.name.as_str());
            }
        }
    }

    /// In a recovery: admits one server again, and revokes the others with their tokens.
    pub(super) fn revoke_servers_but(&mut self, survivor: &ServerName) -> Result<(), Rejected> {
        if self.state.access.signer().is_none() {
            return Ok(());
        }
        let own = MemberId { role: MemberRole::Server, name: survivor.to_string() };
        let access = self.state.access.clone();
        for member in access.members.keys() {
            if member.role == MemberRole::Server && *member != own && access.has_admitted(member) {
                self.revoke(member)?;
            }
        }
        let issue = self.stamp.index;
        let known = access.members.get(&own).cloned().unwrap_or_default();
        self.state.access.members.insert(own, Admission { issue, valid_from: issue, ..known });
        self.revoke_tokens_of_other_servers();
        Ok(())
    }

    pub(super) fn emit_access(&mut self, change: AccessEvent, name: impl Into<String>) {
        self.emit(Event::AccessChanged { change, name: name.into() });
    }

    fn rotate_authority(
        &mut self,
        authority: &Authority,
        after: Timestamp,
        until: Timestamp,
    ) -> Result<Reply, Rejected> {
        let now = self.stamp.at;
        let mut trusted: Vector<_> = self.state.access.trusted(now).cloned().collect();
        match trusted.front_mut() {
            Some(signer) if signer.created_at == after => {
                let old = Authority { trusted_until: Some(until), ..(**signer).clone() };
                *signer = Arc::new(old);
            }
            Some(_) => {
                let message = "the certificate authority was replaced by another request";
                return refused(RejectedCode::Conflict, message);
            }
            None => {
                let message = "this cluster has no certificate authority: it runs with --insecure";
                return refused(RejectedCode::Conflict, message);
            }
        }
        if trusted.len() >= AUTHORITIES_MAX {
            let message = format!(
                "{AUTHORITIES_MAX} certificate authorities are still trusted, the limit; wait until \
                 the oldest is not"
            );
            return refused(RejectedCode::TooLarge, message);
        }
        trusted.push_front(Arc::new(authority.clone()));
        self.state.access.authorities = trusted;
        self.emit_access(AccessEvent::AuthorityRotated, "");
        Ok(Reply::Done)
    }

    fn admit(
        &mut self,
        digest: &Digest,
        member: &MemberId,
        key: Digest,
    ) -> Result<Reply, Rejected> {
        let invalid = |message: String| refused(RejectedCode::Invalid, message);
        let known = self.state.access.members.get(member).cloned().unwrap_or_default();
        let role = member.role;
        let another = format!("create another on a server: orch token join --role {role}");
        self.state.access.check_join_token(digest, role)?;
        let Some(mut token) = self.state.access.join_tokens.get(digest).cloned() else {
            return Err(Rejected::not_found("join token", digest));
        };
        if token.role != role {
            let its = token.role;
            return invalid(format!("the join token admits the role {its}, not {role}; {another}"));
        }
        // The reply to the first request may have been lost.
        if known.key == key && known.issue > 0 && known.issue >= known.valid_from {
            return Ok(Reply::Admitted { issue: known.issue });
        }
        if token.ended {
            return invalid(format!(
                "the join token was ended by orch token join --rotate; {another}"
            ));
        }
        if token.expires_at <= self.stamp.at {
            let ago = Millis((self.stamp.at.0 - token.expires_at.0) / 1000 * 1000);
            return invalid(format!("the join token expired {ago} ago; {another}"));
        }
        if token.uses_left == Some(0) {
            return invalid(format!("the join token is used up; {another}"));
        }
        let name = &member.name;
        let node = name.parse().ok().and_then(|name: NodeName| self.state.nodes.get(&name));
        let connected = node.is_some_and(|node| node.state == NodeState::Ready);
        if role == MemberRole::Agent && self.state.access.has_admitted(member) && connected {
            let message = format!(
                "node {name} is connected with another certificate; choose another --name, or if \
                 this host replaces it: orch node revoke {name}"
            );
            return refused(RejectedCode::NameTaken, message);
        }
        token.uses_left = token.uses_left.map(|uses| uses - 1);
        self.state.access.join_tokens.insert(*digest, token);
        let issue = self.stamp.index.max(known.issue + 1).max(known.valid_from);
        let admission = Admission { key, issue, valid_from: issue, certificate: None };
        self.state.access.members.insert(member.clone(), admission);
        self.emit_access(AccessEvent::MemberAdmitted, member.to_string());
        Ok(Reply::Admitted { issue })
    }

    fn revoke(&mut self, member: &MemberId) -> Result<Reply, Rejected> {
        let known = self.state.access.members.get(member).cloned().unwrap_or_default();
        let node = match member.role {
            MemberRole::Agent => member.name.parse::<NodeName>().ok(),
            MemberRole::Server | MemberRole::Proxy => None,
        };
        let node = node.and_then(|name| self.state.nodes.get(&name)).cloned();
        if member.role == MemberRole::Agent && node.is_none() && known.valid_from == 0 {
            return Err(Rejected::not_found("node", &member.name));
        }
        let valid_from = self.stamp.index.max(known.issue).max(known.valid_from) + 1;
        let admission = Admission { valid_from, ..Admission::default() };
        self.state.access.members.insert(member.clone(), admission);
        self.emit_access(AccessEvent::MemberRevoked, member.to_string());
        // A server has an API token of its own, whose secret is on its disk.
        let own = member.to_string();
        let tokens = self.state.access.tokens.values().filter(|token| token.created_by == own);
        for name in tokens.map(|token| token.name.clone()).collect::<Vec<_>>() {
            self.state.access.drop_token(&name);
            self.emit_access(AccessEvent::TokenRevoked, name.as_str());
        }
        if let Some(node) = node {
            let reason = &Reason::CertificateRevoked;
            self.set_node_state(&node.name, node.agent_id, NodeState::Lost, reason)?;
            self.lose_allocs(&node.name, reason);
        }
        Ok(Reply::Done)
    }
}
