//! Custom roles, their bindings, and the issuers that authenticate their subjects.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::AccessTable;
use crate::format::Rule;
use crate::limits::{BINDINGS_MAX, ISSUERS_MAX, ROLES_MAX};
use crate::machine::cluster_limits::ClusterLimit;
use crate::machine::cost;
use crate::machine::event::AccessEvent;
use crate::machine::table::{Change, Table};
use crate::model::access::issuer::{Issuer, OidcProvider, TokenHolder};
use crate::model::access::role::{CustomRole, RoleBinding, RoleRule, Subject, matches};
use crate::model::access::{ApiToken, Kind, Permission, Role, Verb};
use crate::model::name::{IssuerName, ProjectName, RoleName, TokenName};
use crate::model::time::Timestamp;
use crate::model::values::work;
use crate::{ApplyContext, Command, Rejected, RejectedCode, Reply, State};

/// A change of roles, bindings or issuers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoleChange {
    /// Creates or replaces a role.
    Put(CustomRole),
    /// Removes a role that is not bound.
    Remove(RoleName),
    /// Binds a role to a subject.
    Bind(RoleBinding),
    /// Removes a binding.
    Unbind(RoleBinding),
    /// Creates or replaces an issuer.
    PutIssuer(Issuer),
    /// Removes an issuer with its logins and bindings.
    RemoveIssuer(IssuerName),
    /// Gives the roles and tokens from before this time what the built-in roles that they cover have
    /// gained in format 3.
    ExtendOlderThan(Timestamp),
}

impl Change for RoleChange {
    fn name(&self) -> &'static str {
        "change_roles"
    }

    fn format(&self) -> u32 {
        match self {
            Self::Put(role)
                if role.rules.iter().any(|it| it.permission == Permission::REVEAL_JOB) =>
            {
                Rule::RevealedJobs.format()
            }
            _ => crate::format::FORMAT_MIN,
        }
    }

    fn base_work(&self, state: &State) -> u64 {
        let rows = state.roles.rows_count() + state.access.rows_count();
        work::of(self) + rows as u64 * cost::LOOKUP
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        context.change_roles(self)
    }
}

impl From<RoleChange> for Command {
    fn from(change: RoleChange) -> Self {
        Self::ChangeRoles(Box::new(change))
    }
}

/// The table of roles, bindings and issuers.
#[derive(Debug, Clone, Default)]
pub struct Roles {
    custom: OrdMap<RoleName, Arc<CustomRole>>,
    bindings: OrdMap<Subject, OrdSet<RoleBinding>>,
    issuers: OrdMap<IssuerName, Arc<Issuer>>,
    /// The users in `bindings` that are patterns.
    patterns: OrdSet<Subject>,
    /// The users in `bindings` with upper case in their names, by those names in lower case.
    mixed_case: OrdMap<Subject, OrdSet<Subject>>,
}

/// A user with the name in lower case, if that is another name. Only ASCII is folded: other letters
/// would give different addresses one name.
fn lower_case(subject: &Subject) -> Option<Subject> {
    let Subject::User(issuer, name) = subject else { return None };
    let has_upper_case = name.bytes().any(|byte| byte.is_ascii_uppercase());
    has_upper_case.then(|| Subject::User(issuer.clone(), name.to_ascii_lowercase()))
}

/// A row of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RoleRow {
    Role(Arc<CustomRole>),
    Binding(RoleBinding),
    Issuer(Arc<Issuer>),
}

/// What a role allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleDefinition {
    /// One of the four built-in roles.
    BuiltIn(Role),
    /// A role that an administrator has defined.
    Custom(Arc<CustomRole>),
}

impl RoleDefinition {
    /// Its rules.
    pub fn rules(&self) -> Vec<RoleRule> {
        match self {
            Self::BuiltIn(role) => {
                Permission::all().filter(|one| role.allows(*one)).map(RoleRule::from).collect()
            }
            Self::Custom(role) => role.rules.iter().cloned().collect(),
        }
    }
}

/// A role that a caller has by a binding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantedRole {
    pub binding: RoleBinding,
    /// What its role allows.
    pub definition: RoleDefinition,
}

impl GrantedRole {
    fn applies(&self, permission: Permission, project: Option<&ProjectName>) -> bool {
        let is_own = |own: &ProjectName| project == Some(own) && permission.is_in_project();
        self.binding.project.as_ref().is_none_or(is_own)
    }

    /// Whether it allows something in a project or the whole cluster, for one name or all.
    pub fn allows(
        &self,
        permission: Permission,
        project: Option<&ProjectName>,
        name: Option<&str>,
    ) -> bool {
        self.applies(permission, project)
            && match &self.definition {
                RoleDefinition::BuiltIn(role) => role.allows(permission),
                RoleDefinition::Custom(role) => {
                    role.rules.iter().any(|one| one.allows(permission, name))
                }
            }
    }

    /// Whether it allows something there for at least some names.
    pub fn allows_some(&self, permission: Permission, project: Option<&ProjectName>) -> bool {
        self.applies(permission, project)
            && match &self.definition {
                RoleDefinition::BuiltIn(role) => role.allows(permission),
                RoleDefinition::Custom(role) => {
                    role.rules.iter().any(|one| one.permission == permission)
                }
            }
    }

    /// The rules that apply in the scope of its binding.
    pub fn rules(&self) -> Vec<RoleRule> {
        let mut rules = self.definition.rules();
        rules.retain(|rule| self.applies(rule.permission, self.binding.project.as_ref()));
        rules
    }
}

impl Roles {
    /// The custom roles by name.
    pub fn custom(&self) -> impl Iterator<Item = &Arc<CustomRole>> {
        self.custom.values()
    }

    /// What a role allows; none if there is no such role.
    pub fn definition(&self, name: &RoleName) -> Option<RoleDefinition> {
        let custom = || self.custom.get(name).cloned().map(RoleDefinition::Custom);
        name.as_str().parse().ok().map(RoleDefinition::BuiltIn).or_else(custom)
    }

    /// All bindings by subject.
    pub fn bindings(&self) -> impl Iterator<Item = &RoleBinding> {
        self.bindings.values().flatten()
    }

    /// All issuers by name.
    pub fn issuers(&self) -> impl Iterator<Item = &Arc<Issuer>> {
        self.issuers.values()
    }

    /// An issuer.
    pub fn issuer(&self, name: &IssuerName) -> Option<&Arc<Issuer>> {
        self.issuers.get(name)
    }

    /// The roles that are bound to exactly this subject.
    pub fn of_subject(&self, subject: &Subject) -> Vec<GrantedRole> {
        let granted = |binding: &RoleBinding| {
            Some(GrantedRole {
                definition: self.definition(&binding.role)?,
                binding: binding.clone(),
            })
        };
        self.bindings.get(subject).into_iter().flatten().filter_map(granted).collect()
    }

    /// The roles that the holder of a token has by bindings.
    pub fn of(&self, token: &ApiToken) -> Vec<GrantedRole> {
        let Some(holder) = &token.holder else {
            return self.of_subject(&Subject::Token(token.name.clone()));
        };
        let mut subjects = BTreeSet::from([holder.subject()]);
        if let TokenHolder::User(user) = holder {
            let provider = self.issuer(&user.issuer).and_then(|issuer| issuer.provider());
            let ignores_case = provider.is_some_and(OidcProvider::names_by_email);
            let lower = user.name.to_ascii_lowercase();
            let is_meant = |subject: &&Subject| match subject {
                Subject::User(issuer, pattern) if *issuer == user.issuer => {
                    if ignores_case {
                        matches(&pattern.to_ascii_lowercase(), &lower)
                    } else {
                        matches(pattern, &user.name)
                    }
                }
                _ => false,
            };
            subjects.extend(self.patterns.iter().filter(is_meant).cloned());
            if ignores_case {
                let lower = Subject::User(user.issuer.clone(), lower);
                subjects.extend(self.mixed_case.get(&lower).into_iter().flatten().cloned());
                subjects.insert(lower);
            }
            let groups = user.groups.iter().cloned();
            subjects.extend(groups.map(|group| Subject::Group(user.issuer.clone(), group)));
        }
        subjects.iter().flat_map(|subject| self.of_subject(subject)).collect()
    }

    /// After a snapshot of another cluster was restored: its roles and issuers are added, where this
    /// one has none of the same name.
    fn add_missing(&mut self, restored: &Self, access: &AccessTable) {
        let own = self.clone();
        for row in restored.rows() {
            let is_missing = match &row {
                RoleRow::Role(role) => !own.custom.contains_key(&role.name),
                RoleRow::Issuer(issuer) => !own.issuers.contains_key(&issuer.name),
                // The same name may mean other people, or other permissions, here.
                RoleRow::Binding(RoleBinding { subject, role, .. }) => {
                    !own.custom.contains_key(role)
                        && !matches!(subject, Subject::Token(name) if access.token(name).is_some())
                        && subject.issuer().is_none_or(|name| !own.issuers.contains_key(name))
                }
            };
            if is_missing {
                self.put_row(row);
            }
        }
    }

    /// Removes the bindings of a token, and returns their number.
    pub(super) fn unbind_token(&mut self, name: &TokenName) -> usize {
        self.bindings.remove(&Subject::Token(name.clone())).map_or(0, |bound| bound.len())
    }

    fn unbind_all(&mut self, is_meant: impl Fn(&RoleBinding) -> bool) {
        for binding in self.clone().bindings().filter(|binding| is_meant(binding)) {
            self.unbind(binding);
        }
    }

    fn unbind(&mut self, binding: &RoleBinding) -> bool {
        let Some(bound) = self.bindings.get_mut(&binding.subject) else { return false };
        let had = bound.remove(binding).is_some();
        if bound.is_empty() {
            self.bindings.remove(&binding.subject);
            self.patterns.remove(&binding.subject);
            if let Some(lower) = lower_case(&binding.subject) {
                let others = self.mixed_case.remove(&lower).unwrap_or_default();
                let others = others.without(&binding.subject);
                if !others.is_empty() {
                    self.mixed_case.insert(lower, others);
                }
            }
        }
        had
    }

    /// The number of subjects that a change may have to scan.
    fn rows_count(&self) -> usize {
        self.bindings.len()
    }
}

impl Table for Roles {
    type Row = RoleRow;

    fn rows(&self) -> impl Iterator<Item = RoleRow> {
        let roles = self.custom().cloned().map(RoleRow::Role);
        let issuers = self.issuers().cloned().map(RoleRow::Issuer);
        roles.chain(issuers).chain(self.bindings().cloned().map(RoleRow::Binding))
    }

    fn put_row(&mut self, row: RoleRow) {
        match row {
            RoleRow::Role(role) => drop(self.custom.insert(role.name.clone(), role)),
            RoleRow::Issuer(issuer) => drop(self.issuers.insert(issuer.name.clone(), issuer)),
            RoleRow::Binding(binding) => {
                if matches!(&binding.subject, Subject::User(_, name) if name.contains('*')) {
                    self.patterns.insert(binding.subject.clone());
                }
                if let Some(lower) = lower_case(&binding.subject) {
                    self.mixed_case.entry(lower).or_default().insert(binding.subject.clone());
                }
                self.bindings.entry(binding.subject.clone()).or_default().insert(binding);
            }
        }
    }

    /// Removes the bindings that count in a project, and those of its jobs.
    fn remove_project(&mut self, project: &ProjectName) {
        self.unbind_all(|binding| {
            binding.project.as_ref() == Some(project)
                || matches!(&binding.subject, Subject::Job(job) if job.project == *project)
                || matches!(&binding.subject, Subject::Source(id) if id.project == *project)
        });
    }

    fn project_removal_work(&self, _: &ProjectName) -> u64 {
        self.rows_count() as u64 * cost::SCAN
    }

    fn merge_current(&mut self, now: &State, from_other_cluster: bool) {
        let restored = std::mem::replace(self, now.roles.clone());
        if from_other_cluster {
            self.add_missing(&restored, &now.access);
        }
    }
}

impl State {
    /// Custom roles, bindings and issuers.
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// What a caller needs in order to count as having all permissions.
    pub fn all_permissions(&self) -> impl Iterator<Item = Permission> + use<> {
        let has_images = self.has(Rule::AllPermissions);
        Permission::all().filter(move |one| has_images || !one.needs_fifth_format())
    }

    /// Migrates the custom roles and tokens to [`Rule::AllPermissions`]; returns the changed roles.
    pub(crate) fn complete_permissions(&mut self) -> Vec<RoleName> {
        let missing = |lists: &dyn Fn(Permission) -> bool| -> BTreeSet<Permission> {
            let is_privileged = lists(Permission::new(Verb::Privileged, Kind::Job));
            let has =
                |one: Permission| lists(one) || (is_privileged && one.is_part_of_privileged());
            if !Permission::all_of_format_4().all(has) {
                return BTreeSet::new();
            }
            Permission::all().filter(|one| !has(*one)).collect()
        };
        for token in self.access.clone().tokens() {
            let gained = missing(&|one| token.allows(one, None));
            if !gained.is_empty() {
                let allow = &token.allow | &gained;
                self.access.put_token(Arc::new(ApiToken { allow, ..(**token).clone() }));
            }
        }
        let mut changed = Vec::new();
        for role in self.roles.clone().custom() {
            let gained = missing(&|one| role.rules.iter().any(|rule| rule.allows(one, None)));
            if !gained.is_empty() {
                let mut role = (**role).clone();
                role.rules.extend(gained.into_iter().map(RoleRule::from));
                changed.push(role.name.clone());
                self.roles.put_row(RoleRow::Role(Arc::new(role)));
            }
        }
        changed
    }

    /// The change that lets roles and tokens of format 2 grant the built-in roles again, if any needs
    /// it and the end of that format is known.
    pub fn role_extension(&self) -> Option<RoleChange> {
        if self.time_set.index != 0 {
            return None;
        }
        let since = self.third_since?;
        let has_work = self.extended_roles(since).next().is_some()
            || self.extended_tokens(since).next().is_some();
        has_work.then_some(RoleChange::ExtendOlderThan(since))
    }

    fn extended_roles(&self, before: Timestamp) -> impl Iterator<Item = CustomRole> {
        self.roles.custom().filter(move |role| role.changed_at <= before).filter_map(|role| {
            let missing = role.missing_since_format_2();
            let rules =
                role.rules.iter().cloned().chain(missing.iter().copied().map(RoleRule::from));
            (!missing.is_empty()).then(|| CustomRole { rules: rules.collect(), ..(**role).clone() })
        })
    }

    fn extended_tokens(&self, before: Timestamp) -> impl Iterator<Item = ApiToken> {
        let tokens = self.access.tokens().filter(|token| !token.allow.is_empty());
        tokens.filter(move |token| token.created_at <= before).filter_map(|token| {
            let missing =
                Role::missing_since_format_2(|one| token.allows(one, token.project.as_ref()));
            (!missing.is_empty())
                .then(|| ApiToken { allow: &token.allow | &missing, ..(**token).clone() })
        })
    }
}

fn check_count(count: usize, max: usize, what: &str) -> Result<(), Rejected> {
    if count < max {
        Ok(())
    } else {
        Err(Rejected::new(RejectedCode::TooLarge, format!("there are {max} {what}, the limit")))
    }
}

fn check_custom(name: &RoleName) -> Result<(), Rejected> {
    match name.as_str().parse::<Role>() {
        Ok(_) => Err(Rejected::new(
            RejectedCode::Invalid,
            format!("role {name} is built in and can't be changed; choose another name"),
        )),
        Err(_) => Ok(()),
    }
}

impl ApplyContext<'_> {
    fn change_roles(&mut self, change: &RoleChange) -> Result<Reply, Rejected> {
        let roles = &mut self.state.roles;
        match change {
            RoleChange::Put(role) => {
                check_custom(&role.name)?;
                if !roles.custom.contains_key(&role.name) {
                    check_count(roles.custom.len(), ROLES_MAX, "custom roles")?;
                }
                let role = CustomRole { changed_at: self.stamp.at, ..role.clone() };
                roles.put_row(RoleRow::Role(Arc::new(role.clone())));
                self.emit_access(AccessEvent::RoleWritten, role.name.as_str());
            }
            RoleChange::Remove(name) => {
                check_custom(name)?;
                if let Some(binding) = roles.bindings().find(|binding| binding.role == *name) {
                    let subject = &binding.subject;
                    let flag = binding.project.as_ref().map(|one| format!(" --project {one}"));
                    let message = format!(
                        "role {name} is bound to {subject}; unbind it first: orch role unbind \
                         {name} {subject}{}",
                        flag.unwrap_or_default()
                    );
                    return Err(Rejected::new(RejectedCode::Conflict, message));
                }
                roles.custom.remove(name).ok_or_else(|| Rejected::not_found("role", name))?;
                self.emit_access(AccessEvent::RoleRemoved, name.as_str());
            }
            RoleChange::ExtendOlderThan(time) => {
                let before = self.state.clone();
                for role in before.extended_roles(*time) {
                    self.emit_access(AccessEvent::RoleWritten, role.name.as_str());
                    self.state.roles.put_row(RoleRow::Role(Arc::new(role)));
                }
                for token in before.extended_tokens(*time) {
                    self.state.access.put_token(Arc::new(token));
                }
            }
            RoleChange::Bind(binding) => self.bind(binding)?,
            RoleChange::Unbind(binding) => {
                if !roles.unbind(binding) {
                    return Err(Rejected::not_found("binding of role", binding));
                }
                self.emit_access(AccessEvent::RoleUnbound, binding.to_string());
            }
            RoleChange::PutIssuer(issuer) => {
                let known = roles.issuers.get(&issuer.name).cloned();
                if known.is_none() {
                    check_count(roles.issuers.len(), ISSUERS_MAX, "issuers")?;
                }
                roles.put_row(RoleRow::Issuer(Arc::new(issuer.clone())));
                // They were checked by other settings.
                self.state.access.end_logins(|user, _| user.issuer == issuer.name);
                self.emit_access(AccessEvent::IssuerWritten, issuer.name.as_str());
            }
            RoleChange::RemoveIssuer(name) => {
                roles.issuers.remove(name).ok_or_else(|| Rejected::not_found("issuer", name))?;
                roles.unbind_all(|binding| binding.subject.issuer() == Some(name));
                self.state.access.end_logins(|user, _| user.issuer == *name);
                self.emit_access(AccessEvent::IssuerRemoved, name.as_str());
            }
        }
        Ok(Reply::Done)
    }

    fn bind(&mut self, binding: &RoleBinding) -> Result<(), Rejected> {
        let roles = &self.state.roles;
        roles
            .definition(&binding.role)
            .ok_or_else(|| Rejected::not_found("role", &binding.role))?;
        if let Some(issuer) = binding.subject.issuer().filter(|name| roles.issuer(name).is_none()) {
            return Err(Rejected::not_found("issuer", issuer));
        }
        match &binding.project {
            Some(project) => self.state.check_writable(project)?,
            None if matches!(binding.subject, Subject::Job(_)) => {
                let message = "a job has roles in projects only; name one with --project";
                return Err(Rejected::new(RejectedCode::Invalid, message));
            }
            None => {}
        }
        check_count(roles.bindings.values().map(OrdSet::len).sum(), BINDINGS_MAX, "bindings")
            .or_else(|full| {
                self.check_share(ClusterLimit::Bindings, binding.project.as_ref(), full)
            })?;
        binding
            .project
            .iter()
            .for_each(|project| self.state.ensure_project(project, self.stamp.at));
        self.state.roles.put_row(RoleRow::Binding(binding.clone()));
        self.emit_access(AccessEvent::RoleBound, binding.to_string());
        Ok(())
    }
}
