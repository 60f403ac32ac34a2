//! A task as it is measured.

use crate::agent::launch_spec::TaskKey;
use crate::model::job::{MetricsSource, TaskRuntime};
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use std::net::SocketAddr;

use super::series::names::{JOB, NAME, PROJECT, REPLICA, TASK};
use super::series::{SampleGroup, job_label};

/// A task as it is measured.
#[derive(Debug, Clone)]
pub(crate) struct MeasureTarget {
    pub(crate) key: TaskKey,
    pub(crate) job: JobId,
    pub(crate) index: u32,
    pub(crate) runtime: TaskRuntime,
    /// The possible paths of its control group.
    pub(crate) groups: Vec<String>,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) restarts: u32,
    /// If not, only its kills are counted.
    pub(crate) is_running: bool,
    /// Its kills for memory in this allocation.
    pub(crate) oom_kills: u32,
    /// Bytes of its files, if they have been measured.
    pub(crate) disk_used: Option<u64>,
    /// Where its own metrics are.
    pub(crate) metrics: Option<(MetricsSource, SocketAddr)>,
}

impl MeasureTarget {
    /// `PROJECT/JOB.N`, as cAdvisor has a container's name.
    pub(crate) fn replica(&self) -> String {
        format!("{}/{}.{}", self.job.project, self.job.name, self.index)
    }

    /// `PROJECT/JOB`.
    pub(super) fn job_name(&self) -> String {
        format!("{}/{}", self.job.project, self.job.name)
    }

    /// An empty group with the labels of its own metrics.
    pub(super) fn scrape_group(&self) -> SampleGroup {
        let mut group = self.group();
        let job = job_label::of_task(&self.replica(), self.key.task.as_str());
        group.labels.push((job_label::LABEL.to_owned(), job));
        group
    }

    /// An empty group with the labels of all its metrics.
    pub(super) fn group(&self) -> SampleGroup {
        let image = match &self.runtime {
            TaskRuntime::Docker { image, .. } => image.clone(),
            TaskRuntime::Process => String::new(),
        };
        SampleGroup::new([
            (NAME, self.replica()),
            ("image", image),
            (PROJECT, self.job.project.to_string()),
            (JOB, self.job.name.to_string()),
            (REPLICA, self.index.to_string()),
            (TASK, self.key.task.to_string()),
        ])
    }
}
