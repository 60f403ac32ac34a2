//! What a source may do: its roles, as far as the caller that has last put it had them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::control::{Caller, Problem};
use crate::model::access::{ApiToken, Kind, Permission, Verb};
use crate::model::issuer::TokenHolder;
use crate::model::name::{ProjectName, RoleName};
use crate::model::role::{CustomRole, RoleBinding, RoleRule, Subject};
use crate::model::source::{SourceId, SourceSpec};
use crate::state::State;
use crate::state::roles::{GrantedRole, RoleDefinition};

/// The only permission of the whole cluster that a source uses, for the policies of its project.
pub(super) const WRITE_POLICY: Permission = Permission::new(Verb::Write, Kind::Policy);

/// What a caller can pass on to a source of a project.
pub(super) fn ceiling(caller: &Caller, project: &ProjectName) -> BTreeSet<RoleRule> {
    let bound = caller.granted.iter().flat_map(GrantedRole::rules);
    let has = |rule: &RoleRule| {
        (rule.permission.is_in_project() || rule.permission == WRITE_POLICY)
            && caller.may_on(rule.permission, Some(project), rule.names.as_deref())
    };
    Permission::all().map(RoleRule::from).chain(bound).filter(has).collect()
}

/// The rules that both its roles and its ceiling have.
pub(super) fn rules(state: &State, id: &SourceId, spec: &SourceSpec) -> BTreeSet<RoleRule> {
    let mut roles = state.roles().of_subject(&Subject::Source(id.clone()));
    roles.retain(|role| role.binding.project.as_ref().is_none_or(|own| *own == id.project));
    let bound: BTreeSet<_> = roles.iter().flat_map(GrantedRole::rules).collect();
    let is_in_both = |rule: &&RoleRule| {
        let covers = |other: &RoleRule| other.allows(rule.permission, rule.names.as_deref());
        bound.iter().any(covers) && spec.ceiling.iter().any(covers)
    };
    bound.union(&spec.ceiling).filter(is_in_both).cloned().collect()
}

/// A source as a caller of a secure cluster.
pub(super) fn caller(state: &State, id: &SourceId, spec: &SourceSpec) -> Result<Caller, Problem> {
    let (Ok(token), Ok(role)) = ("source".parse(), "source".parse::<RoleName>()) else {
        return Err(Problem::internal("no name for a token (bug)"));
    };
    let grant = |rules, project| GrantedRole {
        binding: RoleBinding { subject: Subject::Source(id.clone()), role: role.clone(), project },
        definition: RoleDefinition::Custom(Arc::new(CustomRole {
            name: role.clone(),
            rules,
            changed_at: Default::default(),
            changed_by: String::new(),
        })),
    };
    let (own, others): (BTreeSet<_>, _) =
        rules(state, id, spec).into_iter().partition(|rule| rule.permission.is_in_project());
    let token =
        ApiToken { holder: Some(TokenHolder::Source(id.clone())), ..ApiToken::named(token) };
    Ok(Caller::internal(
        Some(token),
        vec![grant(own, Some(id.project.clone())), grant(others, None)],
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Command;
    use crate::state::Stamp;
    use crate::state::roles::RoleChange;

    #[test]
    fn a_source_has_its_roles_up_to_its_maker_and_only_in_its_project() {
        let id = SourceId::parse_relative(&Default::default(), "shop/git").unwrap();
        for (maker, role, is_cluster_wide, expected) in [
            ("admin", "developer", false, [true, false, false]),
            ("admin", "viewer", false, [false, false, false]),
            ("admin", "admin", false, [true, true, false]),
            ("admin", "admin", true, [true, true, true]),
            ("developer", "admin", true, [true, false, false]),
        ] {
            let project = (!is_cluster_wide).then(|| id.project.clone());
            let binding = RoleBinding {
                subject: Subject::Source(id.clone()),
                role: role.parse().unwrap(),
                project,
            };
            let mut state = State::default();
            state
                .apply(Stamp::default(), &Command::from(RoleChange::Bind(binding)).into())
                .reply
                .unwrap();
            let token =
                ApiToken { role: maker.parse().ok(), ..ApiToken::named("ci".parse().unwrap()) };
            let ceiling = ceiling(&Caller::internal(Some(token), Vec::new()), &id.project);
            let source =
                caller(&state, &id, &SourceSpec { ceiling, ..SourceSpec::default() }).unwrap();
            let may = |text: &str| source.may(text.parse().unwrap(), Some(&id.project));
            assert_eq!(
                ["write:job", "host-path", "write:policy"].map(may),
                expected,
                "{maker} {role}"
            );
            assert!(!may("write:token") && !source.may("write".parse().unwrap(), None));
        }
    }
}
