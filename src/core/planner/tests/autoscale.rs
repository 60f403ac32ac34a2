//! Scenarios of autoscaling, with a decision each second.

use super::*;
use crate::autoscale::{ScalingInputs, ServiceScaler};
use crate::jobfile::{self, Format};
use crate::model::project::SettingsPatch;
use crate::model::proxy::ServiceTraffic;
use crate::model::quota::Measure;
use crate::model::topic::{SubscriptionId, TopicId, TopicSpec};
use crate::state::Job;
use crate::state::autoscale::{ScalingAction, ScalingChange};
use crate::state::format::FORMAT;
use crate::state::projects::ProjectChange;
use crate::state::runs::RunChange;
use crate::state::topics::{PutMode, TopicChange};

const BY_CPU: &str = "autoscale: { min: 2, max: 12, cpu: 70% }";
const EXPOSED: &str = "ports: { http: 80 }, expose: { http: { host: a.example } }";

fn web() -> JobId {
    "shop/web".parse().unwrap()
}

struct Scenario {
    cluster: Cluster,
    scaler: ServiceScaler,
    inputs: ScalingInputs,
}

impl Scenario {
    fn new(keys: &str) -> Self {
        let (scaler, inputs) = Default::default();
        let mut this = Self { cluster: Cluster::new(3), scaler, inputs };
        this.cluster.apply(Command::RaiseFormat { format: FORMAT });
        this.submit(1, keys);
        this
    }

    fn submit(&mut self, image: u32, keys: &str) {
        let resources = "resources: { cpu: 0.1, memory: 100Mi }";
        let text =
            format!("{{ job: web, project: shop, image: 'a:{image}', {resources}, {keys} }}");
        self.cluster.submit(jobfile::read(&text, Format::Yaml).unwrap().remove(0));
        self.cluster.settle();
    }

    fn job(&self) -> &Job {
        self.cluster.state.job(&web()).unwrap()
    }

    fn sentence(&self) -> String {
        orch_view::autoscale::sentence(self.job().scaling.as_ref().unwrap())
    }

    /// The replicas after some seconds in which they share `cores`, and use 80 % of their memory.
    fn run(&mut self, seconds: u32, cores: Option<f64>) -> u32 {
        for _ in 0..seconds {
            self.cluster.now = self.cluster.now + Millis(1000);
            let state = &self.cluster.state;
            let ready: Vec<_> = state.live_of(&web()).filter(|alloc| alloc.available()).collect();
            let each = cores.map(|cores| (cores / ready.len() as f64, 80_u64 << 20));
            self.inputs.usage = ready.iter().filter_map(|alloc| Some((alloc.id, each?))).collect();
            self.inputs.now = self.cluster.now;
            if let Some(change) = self.scaler.plan(state, &web(), &self.inputs) {
                self.cluster.apply(change.into());
            }
            self.cluster.settle();
        }
        self.job().replicas()
    }

    fn traffic(&mut self, rate: f64, active: u32, latencies: &[(u64, u32)]) {
        let traffic = ServiceTraffic { job: web(), rate, active, latencies: latencies.to_vec() };
        self.inputs.traffic.insert(web(), vec![traffic]);
    }
}

#[test]
fn doubled_cpu_places_replicas_with_the_next_decision_and_makes_no_version() {
    let mut s = Scenario::new(BY_CPU);
    assert_eq!(s.run(60, Some(0.091)), 2);
    assert_eq!((s.run(1, Some(0.182)), s.cluster.running("shop/web").len()), (3, 3));
    assert_eq!(s.sentence(), "3 replicas, since CPU was 91 % of a target of 70 %");
    assert_eq!(s.run(120, Some(2.0)), 12);
    assert!(s.sentence().ends_with("held back by autoscale.max"));
    assert_eq!((s.run(290, Some(0.0)), s.run(120, Some(0.0))), (12, 2));
    assert_eq!(s.job().versions.len(), 1);
}

#[test]
fn a_new_leader_waits_a_whole_window() {
    let mut s = Scenario::new(&format!("replicas: 8, {BY_CPU}"));
    assert_eq!(s.run(200, Some(0.0)), 8);
    s.scaler = ServiceScaler::default();
    assert_eq!((s.run(295, Some(0.0)), s.run(10, Some(0.0))), (8, 2));
}

#[test]
fn a_query_without_a_result_scales_nothing_down_and_zero_does() {
    let mut s = Scenario::new("autoscale: { min: 0, max: 9, query: { expr: a, per_replica: 10 } }");
    s.inputs.queries.insert(web(), 35.0);
    assert_eq!(s.run(1, None), 4);
    s.inputs.queries.insert(web(), f64::NAN);
    assert_eq!(s.run(400, None), 4);
    assert!(s.sentence().ends_with("not scaling down without measurements"));
    s.inputs.queries.insert(web(), 0.0);
    assert_eq!(s.run(310, None), 0);
    s.inputs.queries.insert(web(), 1.0);
    assert_eq!(s.run(1, None), 1);
}

#[test]
fn a_deployment_adds_no_load_and_its_revert_keeps_the_number() {
    let keys = "autoscale: { min: 2, max: 12, cpu: 70%, memory: 80% }, update: { canary: 2 }";
    let mut s = Scenario::new(keys);
    s.run(20, Some(0.14));
    s.submit(2, keys);
    assert_eq!((s.run(60, Some(0.14)), s.run(60, Some(0.28))), (2, 4));
    let deployment = s.cluster.deployment("shop/web").id;
    s.cluster.apply(Command::FailDeployment { deployment, reason: "bad".into(), revert: true });
    assert_eq!((s.job().replicas(), s.job().versions.len()), (4, 3));
}

#[test]
fn submissions_and_rollbacks_leave_the_number_alone() {
    let mut s = Scenario::new("replicas: 3");
    s.submit(2, BY_CPU);
    assert_eq!((s.job().replicas(), s.run(60, Some(0.42))), (3, 6));
    s.submit(2, &format!("replicas: 2, {BY_CPU}"));
    assert_eq!((s.job().replicas(), s.job().versions.len()), (6, 2));
    s.submit(2, "autoscale: { max: 5, cpu: 70% }");
    s.cluster.apply(Command::RollbackJob { job: web(), to: Some(1) });
    assert_eq!((s.job().replicas(), s.cluster.state.autoscaled().count()), (5, 0));
    s.submit(2, BY_CPU);
    s.submit(2, "replicas: 1");
    assert_eq!(s.run(20, Some(0.42)), 1);
}

#[test]
fn a_pin_ends_at_the_minimum_even_without_measurements() {
    let mut s = Scenario::new(BY_CPU);
    let action = ScalingAction::Pin { replicas: 0, duration: Millis::from_secs(60) };
    s.cluster.apply(ScalingChange { job: web(), action }.into());
    assert_eq!((s.run(50, None), s.run(15, None)), (0, 2));
    s.cluster.apply(Command::ScaleJob { job: web(), replicas: 14 });
    s.submit(2, BY_CPU);
    assert_eq!(s.sentence(), "14 replicas, pinned for 1h");
    s.cluster.apply(ScalingChange { job: web(), action: ScalingAction::Unpin }.into());
    assert_eq!(s.job().replicas(), 12);
}

#[test]
fn traffic_scales_from_zero_by_requests_and_latency() {
    let policy = "autoscale: { min: 0, max: 9, cpu: 70%, requests: 50/s, latency: 200ms }";
    let mut s = Scenario::new(&format!("{policy}, {EXPOSED}"));
    s.traffic(0.0, 0, &[]);
    assert_eq!(s.run(330, Some(0.001)), 0);
    s.traffic(0.0, 1, &[]);
    assert_eq!(s.run(1, Some(0.001)), 1);
    s.traffic(90.0, 1, &[]);
    assert_eq!(s.run(30, Some(0.001)), 2);
    s.traffic(90.0, 1, &[(250, 90), (500, 100)]);
    assert_eq!(s.run(5, Some(0.001)), 4);
    assert!(s.sentence().contains("since latency was 375ms of a target of 200ms"));
}

#[test]
fn a_schedule_raises_the_minimum_and_the_pace_limits_the_way_back() {
    // It begins at 00:16:40.
    let schedule = "schedule: [{ cron: '18 0 * * *', for: 1m, min: 9 }]";
    let down = "down: { stabilization: 0s, step: 2, every: 1m }";
    let mut s = Scenario::new(&format!("autoscale: {{ max: 9, {schedule}, {down} }}"));
    assert_eq!([50, 60, 60, 60].map(|seconds| s.run(seconds, None)), [1, 9, 7, 5]);
}

#[test]
fn a_forecast_starts_replicas_within_the_quota() {
    let mut s = Scenario::new("autoscale: { max: 12, cpu: 70%, predict: true }");
    let max = [(Measure::Replicas, Some(4))].into_iter().collect();
    let change = ProjectChange::Set(Box::new(SettingsPatch { max, ..SettingsPatch::default() }));
    s.cluster.apply(Command::ChangeProject { project: web().project, change });
    s.inputs.predicted.insert(web(), 9);
    assert_eq!(s.run(30, Some(0.01)), 4);
    assert!(s.sentence().contains("predicted load") && s.sentence().contains("quota"));
}

#[test]
fn a_backlog_scales_from_zero_and_a_missing_subscription_starts_one_replica() {
    let mut s = Scenario::new("autoscale: { min: 0, backlog: { topic: a, per_replica: 10 } }");
    assert_eq!(s.run(400, None), 1);
    assert!(s.sentence().contains("the backlog was not measured"));
    let topic = TopicId::new(&web().project, "a").unwrap();
    let (spec, mode) = (TopicSpec::named("a").into(), PutMode::Create);
    s.cluster.apply(TopicChange::Put { topic: topic.clone(), spec, mode }.into());
    assert_eq!(s.run(400, None), 0);

    let text = "job: send\nproject: shop\nsteps:
  now: { matrix: { at: '${{ 35 }}' }, publish: { topic: a, body: x } }
  later: { matrix: { at: '${{ 35 }}' }, publish: { topic: a, body: x, delay: 1h } }";
    let spec = jobfile::read(text, Format::Yaml).unwrap().remove(0);
    let (job, (inputs, trigger, by)) = (spec.id(), Default::default());
    s.cluster.submit(spec);
    s.cluster.apply(Command::ChangeRuns(Box::new(RunChange::Start { job, inputs, trigger, by })));
    assert_eq!((s.run(1, None), s.run(60, None)), (1, 1));

    let subscription = SubscriptionId::new(&web().project, "work").unwrap();
    let (spec, mode) = (Default::default(), PutMode::Create);
    s.cluster.apply(TopicChange::Subscribe { topic, subscription, spec, mode }.into());
    assert_eq!(s.run(60, None), 4);
}
