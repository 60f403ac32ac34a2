//! Writes the log of a scenario, in the roles of clients, planners and agents.

use super::*;

/// A log that is being written, with the state that it leads to. Plays planners and agents.
pub(super) struct Log {
    pub(super) state: State,
    pub(super) now: Timestamp,
    pub(super) bytes: Vec<u8>,
    /// Of all entries.
    pub(super) work: u64,
}

pub(super) fn parsed<T: std::str::FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

pub(super) fn values(pairs: &[(&str, Value)]) -> BTreeMap<String, Value> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
}

pub(super) fn specs(yaml: &str) -> Vec<Arc<JobSpec>> {
    jobfile::read(yaml, Format::Yaml).unwrap().into_iter().map(Arc::new).collect()
}

pub(super) fn project(name: &str) -> Layer {
    Layer::Project(parsed(name))
}

impl Log {
    pub(super) fn new(format: u32) -> Self {
        Self { state: empty(format), now: Timestamp(1_700_000_000_000), bytes: Vec::new(), work: 0 }
    }

    pub(super) fn request(&mut self, request: &Request) {
        let bytes = entry(self.now, request);
        self.bytes.extend((bytes.len() as u32).to_be_bytes());
        self.bytes.extend(bytes);
        let stamp = Stamp { index: self.state.stamp().index + 1, at: self.now };
        self.work += self.state.apply(stamp, request).work;
        self.now = self.now + Millis(1);
    }

    pub(super) fn apply(&mut self, command: impl Into<Command>) {
        self.request(&command.into().into());
    }

    pub(super) fn all(&mut self, commands: impl IntoIterator<Item = Command>) {
        commands.into_iter().for_each(|command| self.apply(command));
    }

    pub(super) fn finish_backlog(&mut self) {
        while self.state.backlog() > 0 {
            self.apply(Command::Continue);
        }
    }

    pub(super) fn register(&mut self, node: &str, version: &str) {
        let mut spec = Node::example(node).spec;
        spec.version = version.into();
        self.apply(Command::RegisterNode { spec });
    }

    pub(super) fn submit(&mut self, yaml: &str) {
        for spec in specs(yaml) {
            self.apply(Command::SubmitJob { spec, if_version: None });
        }
    }

    pub(super) fn runs(&mut self, change: RunChange) {
        self.apply(Command::ChangeRuns(Box::new(change)));
    }

    pub(super) fn start(&mut self, job: &str, inputs: &[(&str, Value)]) {
        let inputs = values(inputs);
        let trigger = values(&[("kind", "hand".into())]);
        self.runs(RunChange::Start { job: id(job), inputs, trigger, by: "ann".into() });
    }

    pub(super) fn answer(&mut self, run: &str, step: &str, yes: bool, answers: &[(&str, Value)]) {
        let run = parsed(run);
        let step = step.into();
        let answers = values(answers);
        self.runs(RunChange::Answer { run, step, yes, answers, by: "bob".into() });
    }

    pub(super) fn control(&mut self, job: Option<&str>, run: Option<u32>, verb: RunVerb) {
        let of = RunSelection { project: ProjectName::default(), job: job.map(parsed), run };
        self.runs(RunChange::Control { of, verb, by: "ann".into() });
    }

    pub(super) fn project(&mut self, name: &str, change: ProjectChange) {
        self.apply(Command::ChangeProject { project: parsed(name), change });
    }

    pub(super) fn create(&mut self, name: &str, edit: SettingsPatch, inactive: bool) {
        self.project(name, ProjectChange::Create { edit: edit.into(), inactive, by: "ann".into() });
    }

    pub(super) fn rules(&mut self, change: PolicyChange) {
        self.apply(Command::ChangeRules(Box::new(change)));
    }

    pub(super) fn access(&mut self, change: AccessChange) {
        self.apply(Command::ChangeAccess(Box::new(change)));
    }

    pub(super) fn certificates(&mut self, change: CertificateChange) {
        self.apply(Command::ChangeCertificates(Box::new(change)));
    }

    /// A change of a variable that schemas, if there are any, have allowed just now.
    pub(super) fn checked(&self, layer: Layer, path: &str, edit: VariableEdit) -> VariableChange {
        let key = (layer, path.to_owned().try_into().unwrap());
        let mut change = VariableChange::new(key, edit, None);
        if self.state.needs_check(&change) {
            change.checked =
                Some(self.state.layers().fingerprint(&change.key.0, &WorkMeter::unlimited()));
        }
        change
    }

    pub(super) fn edit(&mut self, layer: Layer, path: &str, edit: VariableEdit) {
        self.apply(self.checked(layer, path, edit));
    }

    pub(super) fn put(&mut self, layer: Layer, path: &str, value: &str) {
        self.edit(layer, path, json(value, None));
    }

    pub(super) fn sync(&mut self, source: &SourceId, step: SyncStep) {
        let epoch = self.state.sources().get(source).unwrap().epoch;
        self.apply(SourceAction::Step(SyncFence { term: 1, epoch }, step).on(source));
    }

    /// Uploads a snapshot; returns its length and checksum.
    pub(super) fn upload(&mut self, saved: &State) -> (u64, u64) {
        let bytes = bytes_of(saved);
        let summary = (bytes.len() as u64, xxh3_64(&bytes));
        self.apply(Command::RestoreChunk { offset: 0, bytes });
        summary
    }

    pub(super) fn place(&mut self) {
        self.place_on("n1");
    }

    /// Places cells that wait for a node, and replicas that lack their current version.
    pub(super) fn place_on(&mut self, node: &str) {
        let mut placements = Placements::default();
        for (id, job) in self.state.jobs() {
            let row = |version, index, step| Placement {
                job: id.clone(),
                version,
                index,
                node: parsed(node),
                ports: Vec::new(),
                gpus: Vec::new(),
                previous: None,
                step,
            };
            for (version, step, cells) in self.state.runs().ready(id) {
                for (run, cell) in cells {
                    placements.push(row(version, run, Some((step, cell))));
                }
            }
            if job.active() && job.spec().kind != JobKind::Workflow {
                let version = job.current().version;
                let since = job.current().runs_as;
                let is_service = matches!(job.spec().kind, JobKind::Service { .. });
                for index in 0..if is_service { job.replicas() } else { 1 } {
                    if !self.state.live_of(id).any(|one| one.index == index && one.version >= since)
                    {
                        placements.push(row(version, index, None));
                    }
                }
            }
        }
        if !placements.is_empty() {
            self.apply(Command::Place(Box::new(placements)));
        }
    }

    /// The next report of an allocation's agent, which the task's environment directs.
    pub(super) fn next_report(&self, alloc: &Allocation) -> Option<AllocReport> {
        let spec = self.state.spec_of(alloc)?;
        let task = &spec.tasks[0];
        let attempt = alloc.grant.attempt.as_ref();
        let fails: u32 = task.environment.get("FAILS").map_or(0, |count| parsed(count));
        let stays = matches!(spec.kind, JobKind::Service { .. } | JobKind::System);
        let status = if !alloc.is_active() {
            AllocStatus::Stopped
        } else if stays || task.environment.contains_key("HANGS") {
            AllocStatus::Running
        } else if attempt.is_some_and(|attempt| attempt.number <= fails) {
            AllocStatus::Failed
        } else {
            AllocStatus::Complete
        };
        let outputs = task.environment.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix("OUT_")?.to_owned(), value.clone()))
        });
        let state = TaskState {
            started_at: Some(self.now),
            exit_code: (status == AllocStatus::Failed).then_some(1),
            outputs: outputs.collect::<std::collections::BTreeMap<String, String>>().into(),
            ..TaskState::default()
        };
        (status != alloc.status).then(|| AllocReport {
            id: alloc.id,
            generation: u64::MAX,
            status,
            health: Health::Unknown,
            ready: status == AllocStatus::Running,
            tasks: [(task.name.clone(), state)].into(),
            message: String::new(),
            kind: None,
        })
    }

    /// Reports on all allocations, a few in each entry; returns whether there was anything new.
    pub(super) fn report(&mut self) -> bool {
        let before = self.state.stamp().index;
        for name in ["n1", "n2"] {
            let node = Node::example(name);
            let live = self.state.jobs().flat_map(|(id, _)| self.state.live_of(id));
            let own = live.filter(|alloc| alloc.node == node.name);
            let reports: Vec<_> = own.filter_map(|alloc| self.next_report(alloc)).collect();
            for reports in reports.chunks(3) {
                self.apply(Command::ReportAllocs {
                    node: node.name.clone(),
                    agent_id: node.agent_id,
                    reports: reports.to_vec(),
                });
            }
        }
        self.state.stamp().index > before
    }

    /// Places and reports until nothing is left to do.
    pub(super) fn work(&mut self) {
        self.place();
        while self.report() {
            self.place();
        }
    }

    /// Works for a time, with all timers that become due in it.
    pub(super) fn work_for(&mut self, seconds: u64) {
        let end = self.now + Millis::from_secs(seconds);
        self.work();
        while let Some(due) = self.state.runs().next_timer().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.runs(RunChange::Timers { up_to: self.now });
            self.work();
        }
        self.now = self.now.max(end);
    }

    /// Stops the replicas of a job that are outdated or surplus, and completes its deployment.
    pub(super) fn settle(&mut self, name: &str) {
        self.work();
        let job = self.state.job(&id(name)).unwrap().clone();
        let old = self.state.live_of(&id(name)).filter(|alloc| {
            alloc.version < job.current().runs_as || alloc.index >= job.replicas() || !job.active()
        });
        let stops = old.map(|alloc| (alloc.id, StopReason::ScaledDown)).collect();
        self.apply(Command::StopAllocs { stops });
        if let Some(deployment) = self.state.latest_deployment(&job).filter(|one| one.active()) {
            self.apply(Command::CompleteDeployment { deployment: deployment.id });
        }
        self.report();
    }

    pub(super) fn collect_garbage(&mut self) {
        let allocs = self.state.allocs().map(|alloc| alloc.id).collect();
        let purged = self.state.jobs().filter(|(_, job)| job.purged);
        let jobs = purged.map(|(id, _)| id.clone()).collect();
        self.apply(Command::CollectGarbage { allocs, jobs, replies_before: Timestamp(0) });
    }

    /// Stops what still runs of stopped jobs, and removes those that are purged.
    pub(super) fn remove_stopped(&mut self) {
        let stopped = self.state.jobs().filter(|(_, job)| !job.active());
        let live = stopped.flat_map(|(id, _)| self.state.live_of(id));
        let stops = live.map(|alloc| (alloc.id, StopReason::ScaledDown)).collect();
        self.apply(Command::StopAllocs { stops });
        self.report();
        self.collect_garbage();
    }
}
