//! The secrets and names of images that come with the jobs of a release. They are tried on a copy of
//! the state, and written only when the jobs have been accepted there.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::configuration::secrets::check_value;
use crate::configuration::value_changes::deployments;
use crate::control::admission::check_exists;
use crate::control::{Caller, Context, Problem};
use crate::env::opaque::Opaque;
use crate::images::push::{PreparedPush, prepare_push};
use crate::limits::SECRET_BYTES_MAX;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::configuration::secret::SecretId;
use crate::model::images::pushed::PushedImage;
use crate::model::name::ProjectName;
use crate::model::values::checkout::Checkout;
use crate::state::configuration::secrets::SecretChange;
use crate::state::configuration::value_changes::ValueId;
use crate::state::{Command, Stamp, State};
use crate::view::images::ImagePush;
use crate::view::jobs::follow::{FollowedVersion, VersionGoal};
use crate::view::jobs::job::SubmitReply;

#[derive(Debug, Default)]
pub(crate) struct FirstWrites {
    /// Those that get another value.
    secrets: Vec<(SecretId, Opaque<Vec<u8>>)>,
    images: Vec<PreparedPush>,
    /// What writing them would propose.
    commands: Vec<Command>,
}

fn secret_id(text: &str) -> Result<SecretId, Problem> {
    let invalid = |why: &dyn std::fmt::Display| Problem::invalid(format!("secrets: {why}"));
    let (project, name) = match text.split_once('/') {
        Some((project, name)) => (project.parse().map_err(|why| invalid(&why))?, name),
        None => (ProjectName::default(), text),
    };
    Ok(SecretId { project, name: name.parse().map_err(|why| invalid(&why))? })
}

impl FirstWrites {
    /// Checks them, and the caller's permissions; `bytes` is the size of the request.
    pub(crate) async fn prepare(
        context: &Context,
        caller: &Caller,
        secrets: BTreeMap<String, String>,
        images: BTreeMap<String, Vec<ImagePush>>,
        checkout: Option<Arc<Checkout>>,
        bytes: usize,
    ) -> Result<Self, Problem> {
        let mut all = Self::default();
        for (name, text) in secrets {
            let id = secret_id(&name)?;
            let write = Permission::new(Verb::Write, Kind::Secret);
            caller.needs_on(write, Some(&id.project), Some(id.name.as_str()))?;
            check_exists(context, caller, &id.project).await?;
            let value = STANDARD.decode(text).ok().filter(|value| value.len() <= SECRET_BYTES_MAX);
            let value = value.ok_or_else(|| {
                let rule = format!("must be at most {SECRET_BYTES_MAX} bytes, in base64");
                Problem::invalid(format!("secret {id}: {rule}"))
            })?;
            check_value(&context.consensus.views().borrow().state.clone(), &id, &value)?;
            if let Some(version) = context.vault.next_version(&id, &value, caller.name()).await? {
                all.commands.push(SecretChange::Put { id: id.clone(), version }.into());
                all.secrets.push((id, Opaque::new(value)));
            }
        }
        for (project, pushes) in images {
            let project =
                project.parse().map_err(|why| Problem::invalid(format!("images: {why}")))?;
            caller.needs(Permission::new(Verb::Write, Kind::Images), Some(&project))?;
            for push in pushes {
                let prepared =
                    prepare_push(context, caller, &project, push, checkout.clone(), bytes).await?;
                all.commands.push(prepared.command.clone());
                all.images.push(prepared);
            }
        }
        Ok(all)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// The images by their names.
    pub(crate) fn pushed(&self) -> Vec<(String, PushedImage)> {
        self.images.iter().map(|push| (push.reply.name.clone(), push.image.clone())).collect()
    }

    /// The same for each project.
    pub(crate) fn built(&self) -> BTreeMap<ProjectName, BTreeMap<String, PushedImage>> {
        let mut built = BTreeMap::<_, BTreeMap<_, _>>::new();
        for PreparedPush { project, reply, image, .. } in &self.images {
            built.entry(project.clone()).or_default().insert(reply.name.clone(), image.clone());
        }
        built
    }

    /// The state as it would be after them.
    pub(crate) fn applied_to(&self, state: &Arc<State>) -> Result<Arc<State>, Problem> {
        if self.is_empty() {
            return Ok(state.clone());
        }
        let mut copy = State::clone(state);
        for command in self.commands.iter().cloned() {
            let stamp = Stamp { index: copy.stamp().index + 1, ..copy.stamp() };
            copy.apply_to_completion(stamp, &command.into()).reply?;
        }
        Ok(Arc::new(copy))
    }

    /// Writes them, and adds them to `reply`, with the deployments that the secrets start.
    pub(crate) async fn write(
        &self,
        context: &Context,
        caller: &Caller,
        reply: &mut SubmitReply,
    ) -> Result<(), Problem> {
        for push in &self.images {
            context.propose(caller, None, push.command.clone()).await?;
            reply.images.push(push.reply.clone());
        }
        for (id, value) in &self.secrets {
            let before = context.consensus.views().borrow().state.clone();
            context.vault.put(id, value, caller.name(), false).await?;
            reply.secrets.push(id.to_string());
            let started = deployments(context, caller, &before, ValueId::Secret(id), false).await?;
            for one in started.jobs.into_iter().filter(|one| one.restarted) {
                let job = format!("{}/{}", one.project, one.job);
                reply.follow.jobs.push(FollowedVersion {
                    job,
                    version: one.version,
                    goal: VersionGoal::Up,
                });
            }
        }
        Ok(())
    }

    /// Adds what is written to the request's audit row, and to the error that has ended it.
    pub(crate) fn record<T>(
        caller: &Caller,
        reply: &SubmitReply,
        result: Result<T, Problem>,
    ) -> Result<T, Problem> {
        let images = Vec::from_iter(reply.images.iter().map(|image| image.name.clone()));
        caller.audit.describe(json!({ "secrets": reply.secrets, "images": images }));
        result.map_err(|mut problem| {
            for (kind, names) in [("secrets", &reply.secrets), ("images", &images)] {
                if !names.is_empty() {
                    let detail = problem.detail.trim_end_matches("; nothing was changed");
                    problem.detail =
                        format!("{detail}; already changed: {kind} {}", names.join(", "));
                }
            }
            problem
        })
    }
}
