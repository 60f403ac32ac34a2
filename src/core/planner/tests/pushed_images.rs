//! Scenarios of pushed images: platforms,  steps and expiry.

use super::maintenance::name;
use super::*;
use crate::jobfile::{Format, read};
use crate::model::images::image::{ImageChoice, ImageConfig};
use crate::model::images::pushed::{BlobDigest, ImageManifest};
use crate::model::limits::IMAGE_KEPT_MS;
use crate::model::name::ProjectName;
use crate::model::nodes::node::NodeSpec;
use crate::state::ImageChange;
use crate::state::runs::RunChange;

/// n0 has amd64, and n1 arm64.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(2);
    for (node, arch) in cluster.state.clone().nodes().zip(["x86_64", "aarch64"]) {
        let mut spec = node.spec.clone();
        spec.attributes.insert("arch".into(), arch.into());
        cluster.apply(Command::RegisterNode { spec });
    }
    cluster
}

pub(super) fn push(cluster: &mut Cluster, name: &str, number: u8, architecture: &str) {
    let project = ProjectName::default;
    let digest = BlobDigest([number; 32]);
    let platform = format!("linux/{architecture}");
    let manifest = ImageManifest { platform, layers: Vec::new(), declared: ImageConfig::default() };
    cluster.apply(ImageChange::Reserve { project: project(), digest, bytes: 1 }.into());
    cluster.apply(ImageChange::Stored { project: project(), digest, bytes: 1 }.into());
    let images = vec![(digest, manifest)];
    cluster.apply(
        ImageChange::Put { project: project(), name: name.into(), images, checkout: None }.into(),
    );
}

fn run(cluster: &mut Cluster, text: &str) {
    cluster.submit(read(text, Format::Yaml).unwrap().remove(0));
    cluster.live_through(Millis::from_secs(60));
}

fn start(cluster: &mut Cluster) {
    let (inputs, trigger, by) = Default::default();
    let start = RunChange::Start { job: "web".parse().unwrap(), inputs, trigger, by };
    cluster.apply(Command::ChangeRuns(Box::new(start)));
}

/// The node of each replica, with the number of its pushed image.
fn placed(cluster: &Cluster) -> Vec<String> {
    let describe = |alloc: &Arc<Allocation>| match alloc.grant.images.values().next() {
        Some(ImageChoice::Pushed(image)) => format!("{} {}", alloc.node, &image.short()[..2]),
        other => format!("{other:?}"),
    };
    let mut all = Vec::from_iter(cluster.running("web").into_iter().map(describe));
    all.sort();
    all
}

#[test]
fn replicas_run_only_where_their_pushed_image_can() {
    let mut cluster = cluster();
    push(&mut cluster, "app", 1, "arm64");
    run(&mut cluster, "job: web\nimage: app\npull_policy: always\nreplicas: 2\n");
    assert_eq!(placed(&cluster), ["n1 01", "n1 01"]);

    push(&mut cluster, "app", 2, "riscv64");
    cluster.apply(Command::RestartJob { job: "web".parse().unwrap() });
    cluster.live_through(Millis::from_secs(10));
    assert_eq!(placed(&cluster), ["n1 01", "n1 01"], "they keep serving");
    let why = cluster.plan().unplaced.values().next().unwrap().refusals.to_string();
    assert!(why.contains("linux/amd64, and the image was pushed for linux/riscv64"), "{why}");
}

#[test]
fn a_system_job_keeps_its_replicas_if_the_new_image_fits_no_node() {
    let mut cluster = cluster();
    push(&mut cluster, "app", 1, "arm64");
    let spec = read("job: web\nimage: app\nreplicas: 1\n", Format::Yaml).unwrap().remove(0);
    cluster.submit(JobSpec { kind: JobKind::System, ..spec });
    cluster.live_through(Millis::from_secs(60));
    push(&mut cluster, "app", 2, "riscv64");
    cluster.apply(Command::RestartJob { job: "web".parse().unwrap() });
    cluster.live_through(Millis::from_secs(10));
    assert_eq!(placed(&cluster), ["n1 01"]);
    assert_ne!(cluster.deployment("web").status, DeploymentStatus::Successful);
}

#[test]
fn an_image_stays_until_its_replicas_have_stopped() {
    let mut cluster = cluster();
    push(&mut cluster, "app", 1, "amd64");
    run(&mut cluster, "job: web\nimage: app\nreplicas: 1\n");
    cluster.apply(Command::StopJob { job: "web".parse().unwrap(), purge: false });
    let remove =
        ImageChange::Remove { project: ProjectName::default(), name: "app".into(), force: true };
    let stamp = Stamp { index: cluster.state.stamp().index + 1, at: cluster.now };
    let refusal = cluster.state.apply(stamp, &Command::from(remove).into()).reply.unwrap_err();
    assert!(refusal.message.contains("still stopping"), "{refusal:?}");
}

#[test]
fn an_operators_arch_does_not_change_the_platform() {
    let mut cluster = cluster();
    let mut spec = cluster.state.node(&name("n0")).unwrap().spec.clone();
    spec.attributes.insert("arch".into(), "aarch64".into());
    spec.attributes.insert(NodeSpec::DETECTED_ARCH.into(), "x86_64".into());
    cluster.apply(Command::RegisterNode { spec });
    push(&mut cluster, "app", 1, "amd64");
    run(&mut cluster, "job: web\nimage: app\nreplicas: 1\n");
    assert_eq!(placed(&cluster), ["n0 01"]);
}

#[test]
fn each_cell_runs_where_its_own_image_can() {
    let mut cluster = cluster();
    run(
        &mut cluster,
        "job: web\nsteps:\n  a: { image: 'app:${{ matrix.tag }}', matrix: { tag: [one, two] } }\n",
    );
    push(&mut cluster, "app:one", 1, "amd64");
    push(&mut cluster, "app:two", 2, "arm64");
    start(&mut cluster);
    cluster.settle();
    assert_eq!(placed(&cluster), ["n0 01", "n1 02"]);
}

#[test]
fn a_step_runs_what_was_pushed_during_the_step_before_it() {
    let mut cluster = cluster();
    push(&mut cluster, "builder", 1, "amd64");
    push(&mut cluster, "app", 2, "amd64");
    run(
        &mut cluster,
        "job: web\nsteps:\n  a: { image: builder }\n  b: { image: app, needs: [a] }\n",
    );
    start(&mut cluster);
    cluster.settle();
    push(&mut cluster, "app", 3, "arm64");
    cluster.step(|_| AllocStatus::Complete);
    cluster.settle();
    assert_eq!(placed(&cluster), ["n1 03"]);
}

#[test]
fn each_run_pins_what_was_pushed_last() {
    let mut cluster = cluster();
    run(&mut cluster, "job: web\nsteps:\n  a: { image: app, command: x }\n");
    push(&mut cluster, "app", 1, "arm64");
    start(&mut cluster);
    cluster.settle();
    push(&mut cluster, "app", 2, "amd64");
    start(&mut cluster);
    cluster.settle();
    assert_eq!(placed(&cluster), ["n0 02", "n1 01"]);
    let users = cluster.state.users_by_image(&ProjectName::default());
    assert_eq!(users[&BlobDigest([1; 32])].len(), 1, "the first run still needs its image");
}

#[test]
fn a_node_gets_only_the_blobs_of_jobs_that_it_may_run() {
    let mut cluster = cluster();
    push(&mut cluster, "app", 1, "amd64");
    push(&mut cluster, "unused", 2, "amd64");
    run(
        &mut cluster,
        "job: web\nimage: app\nreplicas: 1\nplacement: { require: ['attr.zone != b'] }\n",
    );
    let needs = |node: &str, number: u8| {
        let digest = BlobDigest([number; 32]);
        cluster.state.node_needs_blob(&name(node), &ProjectName::default(), &digest)
    };
    assert_eq!([needs("n0", 1), needs("n0", 2), needs("n1", 1)], [true, false, false]);
}

#[test]
fn a_sweep_expires_an_image_and_its_name_reaches_no_registry() {
    let mut cluster = cluster();
    push(&mut cluster, "app", 1, "amd64");
    cluster.now = cluster.now + Millis(IMAGE_KEPT_MS);
    let mut planner = Planner::default();
    planner.mark_all();
    let inputs =
        PlanInputs { now: cluster.now, node_timeout: Millis(u64::MAX), ..PlanInputs::default() };
    let expire = Command::from(ImageChange::Expire { project: ProjectName::default() });
    assert_eq!(planner.plan(&cluster.state, &inputs).commands, [expire]);
    cluster.settle();
    run(&mut cluster, "job: web\nimage: app\nreplicas: 1\n");
    assert_eq!(placed(&cluster), ["Some(Expired)"]);
}
