//! Policies, and the verdicts of their scanners. The leader sends each pending image to its
//! scanner; the verdict enters the log, and apply only accepts jobs whose images have one.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::SpecOrigin;
use crate::limits::{CHECK_WORK_MS, MESSAGE_BYTES_MAX, POLICIES_MAX, SCANS_MAX, VERDICT_MS};
use crate::machine::cost;
use crate::machine::event::PolicyEvent;
use crate::machine::rejected::format_list;
use crate::machine::table::{Change, Table};
use crate::model::jobs::job::{JobSpec, TaskRuntime};
use crate::model::name::{PolicyName, ProjectName};
use crate::model::projects::policy::{
    CheckSize, Policy, PolicyCheck, PolicyId, ScanVerdict, images,
};
use crate::model::time::{Millis, TimeShift};
use crate::model::values::work::{self, WorkMeter};
use crate::{ApplyContext, Event, Rejected, RejectedCode, Reply, State};

/// Maximum number of refusals in one message.
const REFUSALS_PER_MESSAGE: usize = 10;

/// An image for the scanner of a policy.
pub type Scan = (PolicyId, String);

/// A change of policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyChange {
    /// Adds policies, or replaces those of the same name.
    Put(Vec<Arc<Policy>>),
    /// Removes one.
    Remove(PolicyId),
    /// Requests scans, which the leader performs.
    Ask(Vec<Scan>),
    /// Records a scanner's verdict.
    Judge(Scan, ScanVerdict),
}

impl Change for PolicyChange {
    fn name(&self) -> &'static str {
        "change_rules"
    }

    fn base_work(&self, state: &State) -> u64 {
        work::of(self) + state.rules.scans_count() as u64 * cost::LOOKUP
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        context.change_policies(self)
    }
}

/// All policies.
#[derive(Debug, Clone, Default)]
pub struct PolicyTable {
    policies: OrdMap<PolicyId, Arc<Policy>>,
    pending_scans: OrdSet<Scan>,
    verdicts: OrdMap<Scan, ScanVerdict>,
}

/// A row of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum PolicyTableRow {
    Policy(Arc<Policy>),
    Asked(Scan),
    Verdict(Scan, ScanVerdict),
}

impl PolicyTable {
    /// A policy.
    pub fn get(&self, id: &PolicyId) -> Option<&Arc<Policy>> {
        self.policies.get(id)
    }

    /// All policies: those of all projects first.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Policy>> {
        self.policies.values()
    }

    /// The policies of a project, or those of all.
    pub fn of(
        &self,
        project: Option<&ProjectName>,
    ) -> impl Iterator<Item = &Arc<Policy>> + use<'_> {
        let project = project.cloned();
        let from = self.policies.range((project.clone(), PolicyName::first())..);
        from.map(|(_, policy)| policy).take_while(move |policy| policy.project == project)
    }

    /// The policies that apply to a project's jobs.
    pub fn applying_to(
        &self,
        project: &ProjectName,
    ) -> impl Iterator<Item = &Arc<Policy>> + use<'_> {
        self.of(None).chain(self.of(Some(project)))
    }

    /// The images that wait for a scanner.
    pub fn pending_scans(&self) -> &OrdSet<Scan> {
        &self.pending_scans
    }

    fn put(&mut self, policy: Arc<Policy>) {
        if self.get(&policy.id()).is_some_and(|known| known.scanner != policy.scanner) {
            self.remove(&policy.id());
        }
        self.policies.insert(policy.id(), policy);
    }

    /// Removes a policy with its scanner's verdicts.
    fn remove(&mut self, id: &PolicyId) {
        self.policies.remove(id);
        self.pending_scans =
            self.pending_scans.iter().filter(|(of, _)| of != id).cloned().collect();
        self.remove_verdicts(|(of, _), _| of == id);
    }

    fn remove_verdicts(&mut self, is_over: impl Fn(&Scan, &ScanVerdict) -> bool) {
        for (scan, _) in self.verdicts.clone().iter().filter(|(scan, one)| is_over(scan, one)) {
            self.verdicts.remove(scan);
        }
    }

    /// The number of scans that a change may have to iterate over.
    fn scans_count(&self) -> usize {
        self.pending_scans.len() + self.verdicts.len()
    }
}

impl Table for PolicyTable {
    type Row = PolicyTableRow;

    fn rows(&self) -> impl Iterator<Item = PolicyTableRow> {
        let policies = self.policies.values().cloned().map(PolicyTableRow::Policy);
        let verdicts = self.verdicts.iter();
        policies
            .chain(self.pending_scans.iter().cloned().map(PolicyTableRow::Asked))
            .chain(verdicts.map(|(scan, one)| PolicyTableRow::Verdict(scan.clone(), one.clone())))
    }

    fn put_row(&mut self, row: PolicyTableRow) {
        match row {
            PolicyTableRow::Policy(policy) => self.put(policy),
            PolicyTableRow::Asked(scan) => drop(self.pending_scans.insert(scan)),
            PolicyTableRow::Verdict(scan, verdict) => drop(self.verdicts.insert(scan, verdict)),
        }
    }

    /// Shifts the expiry of verdicts.
    fn shift_times(&mut self, by: &TimeShift) {
        crate::machine::time::change_each(&mut self.verdicts, |one| one.at = by.apply(one.at));
    }

    fn remove_project(&mut self, project: &ProjectName) {
        for id in self.of(Some(project)).map(|policy| policy.id()).collect::<Vec<_>>() {
            self.remove(&id);
        }
    }

    fn project_contents(&self, project: &ProjectName) -> Option<String> {
        format_list(("policy", "policies"), self.of(Some(project)).map(|policy| &policy.name))
    }

    fn save_project(&self, project: &ProjectName, backup: &mut State) {
        self.of(Some(project)).for_each(|policy| backup.rules.put(policy.clone()));
    }

    fn restore_project(&mut self, project: &ProjectName, _: &State) {
        self.remove_project(project);
    }

    fn finish_project_restore(&mut self, project: &ProjectName, backup: &State) {
        backup.rules.of(Some(project)).for_each(|policy| self.put(policy.clone()));
    }
}

fn refused(spec: &JobSpec, why: &str) -> Rejected {
    Rejected::new(RejectedCode::Refused, format!("job {} is refused: {why}", spec.id()))
}

impl State {
    /// Policies.
    pub fn rules(&self) -> &PolicyTable {
        &self.rules
    }

    /// Counts the work of checking a job against some rules, and refuses it if that is too much.
    fn count_rules(
        &self,
        spec: &JobSpec,
        wanted: impl Fn(&PolicyCheck) -> bool,
        meter: &WorkMeter,
    ) -> Result<(), Rejected> {
        let mut size = None;
        for rule in self.rules.applying_to(&spec.project).flat_map(|policy| &policy.rules) {
            meter.add(cost::SCAN);
            if wanted(&rule.check) {
                meter.add(rule.check.work(*size.get_or_insert_with(|| CheckSize::of(spec))));
            }
            if meter.is_exceeded() {
                let message = format!(
                    "job {}: checking it against the policies would take more than {CHECK_WORK_MS} \
                     ms; use fewer different images and steps, or fewer rules and patterns",
                    spec.id()
                );
                return Err(Rejected::new(RejectedCode::TooLarge, message));
            }
        }
        Ok(())
    }

    /// Why a policy refuses a job, each in a sentence.
    pub fn refusals(&self, policy: &Policy, spec: &JobSpec) -> Vec<String> {
        self.within_bounds(&spec.project, |bounds| policy.refusals(spec, bounds))
    }

    /// Refuses a job that breaks a rule.
    pub(super) fn check_rules(&self, spec: &JobSpec, meter: &WorkMeter) -> Result<(), Rejected> {
        self.count_rules(spec, |_| true, meter)?;
        let all =
            self.rules.applying_to(&spec.project).flat_map(|policy| self.refusals(policy, spec));
        let said: Vec<String> = all.take(REFUSALS_PER_MESSAGE).collect();
        if said.is_empty() { Ok(()) } else { Err(refused(spec, &said.join("; "))) }
    }

    /// Like [`Self::check_rules`], with some of the rules.
    pub(crate) fn check_by(
        &self,
        spec: &JobSpec,
        wanted: impl Fn(&PolicyCheck) -> bool,
        meter: &WorkMeter,
    ) -> Result<(), Rejected> {
        self.count_rules(spec, &wanted, meter)?;
        let mut policies = self.rules.applying_to(&spec.project);
        let why = self.within_bounds(&spec.project, |bounds| {
            policies.find_map(|policy| policy.refusal_by(spec, bounds, &wanted))
        });
        why.map_or(Ok(()), |why| Err(refused(spec, &why)))
    }

    /// The images that a job runs already.
    pub(super) fn current_images(&self, spec: &JobSpec) -> BTreeSet<&str> {
        let job = self.jobs.get(&spec.id()).filter(|job| job.active());
        job.map(|job| images(job.spec())).unwrap_or_default()
    }

    /// The scans that a job needs before it is submitted; none if rules refuse it anyway.
    pub fn scans_for(&self, spec: &Arc<JobSpec>) -> Vec<Scan> {
        let scans = self.scans(spec, &self.current_images(spec));
        let is_refused = || {
            self.check_rules(&self.with_defaults(spec, SpecOrigin::New), &self.check_meter())
                .is_err()
        };
        if scans.is_empty() || is_refused() { Vec::new() } else { scans }
    }

    /// Each scanner of its project with each of its images that is not `known`.
    pub(crate) fn scans(&self, spec: &JobSpec, known: &BTreeSet<&str>) -> Vec<Scan> {
        self.each_scan(spec, known).collect()
    }

    fn each_scan(&self, spec: &JobSpec, known: &BTreeSet<&str>) -> impl Iterator<Item = Scan> {
        let policies =
            self.rules.applying_to(&spec.project).filter(|policy| policy.scanner.is_some());
        policies.flat_map(|policy| {
            let new = images(spec).into_iter().filter(|image| !known.contains(image));
            new.map(|image| (policy.id(), image.to_owned()))
        })
    }

    fn scan_verdict(&self, scan: &Scan) -> Option<&ScanVerdict> {
        self.rules.verdicts.get(scan).filter(|one| self.last.at.since(one.at) <= Millis(VERDICT_MS))
    }

    /// The job with the digests that scanners have allowed, so that a tag can't be moved afterwards.
    pub(crate) fn with_scanned_digests(
        &self,
        spec: &Arc<JobSpec>,
        known: &BTreeSet<&str>,
    ) -> Result<Arc<JobSpec>, Rejected> {
        let mut pinned = spec.clone();
        let mut digests = std::collections::BTreeMap::new();
        for scan in self.each_scan(spec, known) {
            let ((_, policy), image) = &scan;
            let Some(verdict) = self.scan_verdict(&scan) else {
                let message = format!("image {image} waits for the scanner of policy {policy}");
                return Err(Rejected::new(RejectedCode::Unchecked, message));
            };
            if !verdict.allowed {
                let why = &verdict.message;
                return Err(refused(spec, &format!("image {image}: {why} (policy {policy})")));
            }
            if image.contains('@') {
                continue;
            }
            let Some(digest) = verdict.digest.as_ref() else { continue };
            if digests.insert(image.clone(), digest).is_some_and(|other| other != digest) {
                let why = format!("scanners have judged different digests of {image}; name one");
                return Err(refused(spec, &why));
            }
        }
        if !digests.is_empty() {
            Arc::make_mut(&mut pinned).each_part(|part| {
                for task in &mut part.tasks {
                    if let TaskRuntime::Docker { image, .. } = &mut task.runtime
                        && let Some(digest) = digests.get(image)
                    {
                        *image = format!("{image}@{digest}");
                    }
                }
            });
        }
        Ok(pinned)
    }
}

impl ApplyContext<'_> {
    fn change_policies(&mut self, change: &PolicyChange) -> Result<Reply, Rejected> {
        match change {
            PolicyChange::Put(policies) => {
                self.atomically(|change| {
                    policies.iter().try_for_each(|one| change.put_policy(one))
                })?;
            }
            PolicyChange::Remove(id) => {
                self.state.rules.get(id).ok_or_else(|| Rejected::not_found("policy", &id.1))?;
                id.0.iter().try_for_each(|project| self.state.check_writable(project))?;
                self.state.rules.remove(id);
                self.emit_policy(id, PolicyEvent::Removed, String::new());
            }
            PolicyChange::Ask(scans) => {
                if self.state.rules.pending_scans.len() + scans.len() > SCANS_MAX {
                    let message = format!("{SCANS_MAX} images wait for scanners; try again later");
                    return Err(Rejected::new(RejectedCode::TooLarge, message));
                }
                scans.iter().for_each(|scan| self.request_scan(scan));
            }
            PolicyChange::Judge(scan, verdict) => self.record_verdict(scan, verdict),
        }
        Ok(Reply::Done)
    }

    fn emit_policy(&mut self, (project, name): &PolicyId, change: PolicyEvent, message: String) {
        let project = project.clone();
        let name = name.clone();
        self.emit(Event::PolicyChanged { project, name, change, message });
    }

    fn put_policy(&mut self, policy: &Arc<Policy>) -> Result<(), Rejected> {
        if let Some(name) = &policy.project {
            self.state.projects.get(name).ok_or_else(|| Rejected::not_found("project", name))?;
            self.state.check_writable(name)?;
        }
        if self.state.rules.get(&policy.id()) == Some(policy) {
            return Ok(());
        }
        self.state.rules.put(policy.clone());
        if self.state.rules.of(policy.project.as_ref()).count() > POLICIES_MAX {
            let message =
                format!("policy {}: there are {POLICIES_MAX} already, the limit", policy.name);
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        self.emit_policy(&policy.id(), PolicyEvent::Written, String::new());
        Ok(())
    }

    fn request_scan(&mut self, scan: &Scan) {
        let rules = &mut self.state.rules;
        let has_scanner = rules.get(&scan.0).is_some_and(|policy| policy.scanner.is_some());
        if has_scanner
            && rules.pending_scans.len() < SCANS_MAX
            && rules.pending_scans.insert(scan.clone()).is_none()
        {
            self.emit_policy(&scan.0, PolicyEvent::Scanning, scan.1.clone());
        }
    }

    /// Requests scans for those images of a job that have no verdict.
    pub(crate) fn request_scans(&mut self, spec: &JobSpec, known: &BTreeSet<&str>) {
        for scan in self.state.scans(spec, known) {
            self.work.add(cost::LOOKUP);
            if self.state.scan_verdict(&scan).is_none() {
                self.request_scan(&scan);
            }
        }
    }

    fn record_verdict(&mut self, scan: &Scan, verdict: &ScanVerdict) {
        let at = self.stamp.at;
        let rules = &mut self.state.rules;
        if rules.pending_scans.remove(scan).is_none() {
            return;
        }
        rules.remove_verdicts(|_, known| at.since(known.at) > Millis(VERDICT_MS));
        let message = &verdict.message[..verdict.message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let event_message = format!("{}: {message}", scan.1);
        let change = if verdict.allowed { PolicyEvent::Allowed } else { PolicyEvent::Refused };
        let verdict = ScanVerdict { at, message: message.to_owned(), ..verdict.clone() };
        rules.verdicts.insert(scan.clone(), verdict);
        self.emit_policy(&scan.0, change, event_message);
    }
}
