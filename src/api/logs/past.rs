//! Finds replicas whose allocations the state has forgotten: the measurements say where they ran.

use std::collections::BTreeMap;

use super::choice::Choice;
use super::merge::Source;
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::history::ask::report;
use crate::model::name::{AllocId, JobId};
use crate::model::time::Timestamp;
use crate::rpc::v1::SessionRequest;
use crate::series::names::{ALLOCATION, INSTANCE, JOB, NAME, PROJECT, REPLICA};
use crate::series::{Labels, Matcher, Selection};

/// An allocation that was deleted. Its node may still have its output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Forgotten {
    pub(super) id: AllocId,
    pub(super) index: u32,
    pub(super) node: String,
    version: u64,
    /// `PROJECT/JOB.N`.
    pub(super) replica: String,
}

impl Forgotten {
    fn of(labels: &Labels) -> Option<Self> {
        Some(Self {
            id: labels.get("allocation").parse().ok()?,
            index: labels.get(REPLICA).parse().ok()?,
            node: labels.get(INSTANCE).to_owned(),
            version: labels.get("version").parse().ok()?,
            replica: labels.get(NAME).to_owned(),
        })
    }

    /// Those of a job in some time, oldest first.
    pub(super) async fn of_job(
        context: &Context,
        job: &JobId,
        (since, until): (Timestamp, Timestamp),
        choice: &Choice,
    ) -> Result<Vec<Self>, Problem> {
        let job = [(PROJECT, job.project.as_str()), (JOB, job.name.as_str())];
        let job = job.map(|(label, value)| Matcher::is(label, value)).to_vec();
        let mut found = find(context, job, (since, until)).await?;
        found.retain(|one| {
            choice.index.is_none_or(|index| one.index == index)
                && choice.version.is_none_or(|version| one.version == version)
        });
        Ok(found)
    }

    /// One by its ID.
    pub(super) async fn by_id(context: &Context, id: AllocId) -> Result<Option<Self>, Problem> {
        let matcher = Matcher::is("allocation", &id.to_string());
        Ok(find(context, vec![matcher], (Timestamp(0), context.clock.now())).await?.pop())
    }

    /// Its output, from the node that has it.
    pub(super) async fn source(&self, context: &Context, request: SessionRequest) -> Source {
        let request = SessionRequest { node: self.node.clone(), alloc: self.id.0, ..request };
        match context.agents.open_session(request).await {
            Ok(session) => Source::forgotten(self.index, self.id, session),
            Err(error) => {
                let why =
                    format!("the output of {} ({}) can't be read: {error}", self.replica, self.id);
                Source::failed(self.index, self.id, why)
            }
        }
    }
}

async fn find(
    context: &Context,
    mut matchers: Vec<Matcher>,
    (since, until): (Timestamp, Timestamp),
) -> Result<Vec<Forgotten>, Problem> {
    if context.history.is_none() {
        return Ok(Vec::new());
    }
    matchers.push(Matcher::named(ALLOCATION));
    let millis = |at: Timestamp| i64::try_from(at.0).unwrap_or(i64::MAX);
    let (from, to) = (millis(since), millis(until));
    let selection = Selection { matchers, from, to, labels_only: true };
    report(context, "the search for ended replicas", |mut reader| async move {
        let found = reader.labels(vec![selection]).await?;
        // Each of its states is a series.
        let found = found.labels().filter_map(Forgotten::of).map(|one| (one.id, one));
        Ok(found.collect::<BTreeMap<_, _>>().into_values().collect())
    })
    .await
}
