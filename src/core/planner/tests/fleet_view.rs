//! Property tests of the scheduler's caches. `Cluster::plan` compares a kept view with a new one.

use super::scheduling::{spec_of, with_gpus};
use super::*;
use crate::limits::{EVENTS_KEPT, OVERDUE_MS};
use crate::state::Placements;

fn any_job(name: &str, other: &str, choices: [usize; 4]) -> JobSpec {
    let [kind, size, rule, count] = choices;
    let kind = ["replicas", "parallelism: 2, completions", "gang: true, completions"][kind % 3];
    let size = [
        "cpu: 0.5",
        "cpu: 1, memory: 3Gi",
        "cpu: 3",
        "gpu: 0.3",
        "gpu: 1",
        "gpu: 0.6, gpu_model: A100",
    ][size % 6];
    let rule = [
        "",
        "spread: [attr.zone]",
        "max_per_node: 1",
        "max_per: { attr.zone: 2 }",
        "require: [attr.zone != b]",
        &format!("avoid: {other}"),
        &format!("avoid: [{{ job: {other}, by: attr.zone }}]"),
    ][rule % 7]
        .to_owned();
    let count = 2 + count % 6;
    spec_of(&format!(
        "job: {name}, {kind}: {count}, resources: {{ {size} }}, placement: {{ {rule} }}"
    ))
}

fn rows(plan: &Plan) -> Vec<crate::state::Placement> {
    let placements = plan.commands.iter().filter_map(|command| match command {
        Command::Place(placements) => Some(placements.rows()),
        _ => None,
    });
    placements.flatten().collect()
}

/// Each change has a kind, a job or node, choices for [`any_job`], a priority, and a number of steps.
fn play(changes: Vec<(u8, usize, [usize; 4], u8, u8)>) -> Cluster {
    let mut cluster = with_gpus(5);
    let nodes: Vec<_> = cluster.state.nodes().cloned().collect();
    for (change, nth, choices, priority, steps) in changes {
        let name = format!("j{nth}");
        let mut node = nodes[nth].spec.clone();
        let job: JobId = name.parse().unwrap();
        let submit = |spec| Command::SubmitJob {
            spec: Arc::new(JobSpec { priority, ..spec }),
            if_version: None,
        };
        let commands = match change {
            0..=5 => vec![submit(any_job(&name, &format!("j{}", (nth + 1) % 5), choices))],
            6 => Vec::from_iter(cluster.state.job(&job).map(|job| submit((**job.spec()).clone()))),
            7 => vec![Command::StopJob { job, purge: true }],
            8 => vec![Command::DrainNode { node: node.name, deadline: None }],
            9 => {
                node.attributes.insert("zone".into(), "b".into());
                vec![Command::RegisterNode { spec: node }]
            }
            10 => {
                let agent_id = node.agent_id;
                let state = NodeState::Lost;
                let reason = "silent".into();
                let lose =
                    Command::SetNodeState { node: node.name.clone(), agent_id, state, reason };
                vec![lose, Command::RemoveNode { node: node.name }]
            }
            _ => {
                cluster.now = cluster.now + Millis(OVERDUE_MS);
                Vec::new()
            }
        };
        for command in commands {
            cluster.ask(command);
        }
        // Only its stops are applied, and the agents have not carried them out.
        for command in cluster.plan().commands {
            if matches!(command, Command::StopAllocs { .. } | Command::PreemptAllocs { .. }) {
                cluster.ask(command);
            }
        }
        for _ in 0..steps {
            cluster.step(|_| AllocStatus::Running);
        }
    }
    cluster
}

#[test]
fn a_revert_brings_back_a_rule_that_the_rest_of_its_plan_breaks() {
    // Version 1 of j3 avoids the gang j4; version 2 does not, and misses its deadline.
    let cluster = play(vec![
        (0, 3, [0, 0, 5, 0], 1, 1),
        (11, 0, [0; 4], 1, 2),
        (2, 3, [0, 3, 4, 4], 1, 2),
        (2, 4, [2, 3, 1, 2], 1, 0),
        (11, 3, [0; 4], 2, 1),
    ]);
    assert_eq!(cluster.state.live_of(&"j4".parse().unwrap()).count(), 0);
}

#[test]
fn a_gang_gets_no_runs_in_the_plan_that_preempts_one_of_its_others() {
    // The gang j1 lacks three runs that would fit, and j2 then preempts a fourth.
    play(vec![
        (0, 3, [0, 0, 0, 0], 1, 0),
        (8, 1, [0; 4], 2, 2),
        (1, 3, [0, 4, 0, 0], 2, 2),
        (4, 2, [1, 3, 1, 5], 1, 2),
        (5, 1, [2, 3, 0, 5], 1, 2),
        (3, 2, [0, 4, 0, 1], 2, 1),
        (2, 0, [2, 4, 1, 1], 2, 2),
        (0, 2, [2, 5, 1, 0], 3, 2),
    ]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_kept_view_plans_like_a_new_one(
        changes in prop::collection::vec((0..12_u8, 0..5_usize, any::<[usize; 4]>(), 1..4_u8, 0..3_u8), 1..30),
    ) {
        play(changes);
    }

    #[test]
    fn replicas_placed_together_get_the_nodes_that_they_would_get_one_by_one(
        jobs in prop::collection::vec((0..3_usize, 0..7_usize, 0..6_usize), 1..5),
    ) {
        let mut cluster = Cluster::new(7);
        for (nth, (size, rule, count)) in jobs.into_iter().enumerate() {
            cluster.submit(any_job(&format!("j{}", nth + 1), &format!("j{nth}"), [0, size, rule, count]));
        }
        for row in rows(&cluster.plan()) {
            prop_assert_eq!(&row, &rows(&cluster.plan())[0]);
            let mut one = Placements::default();
            one.push(row);
            cluster.apply(Command::Place(Box::new(one)));
        }
        prop_assert_eq!(rows(&cluster.plan()), []);
    }
}

#[test]
fn a_view_that_has_missed_events_is_built_again() {
    let mut cluster = Cluster::new(2);
    cluster.submit(service("web", 2));
    assert_eq!(rows(&cluster.plan()).len(), 2);
    cluster.apply(Command::SetEligibility { node: "n0".parse().unwrap(), eligible: false });
    let seen = cluster.state.last_event();
    for turn in 0..EVENTS_KEPT + 2 {
        cluster.apply(Command::SetEligibility {
            node: "n1".parse().unwrap(),
            eligible: turn % 2 == 1,
        });
    }
    assert!(cluster.state.events_after(seen).is_err());
    assert!(rows(&cluster.plan()).iter().map(|row| row.node.as_str()).eq(["n1", "n1"]));
}

#[test]
fn an_overdue_gang_keeps_capacity_on_several_nodes() {
    let mut cluster = with_gpus(2);
    cluster.submit(spec_of("job: small, completions: 99, parallelism: 4, resources: { cpu: 2 }"));
    cluster.settle();
    let gang = spec_of("job: gang, completions: 2, gang: true, resources: { cpu: 4 }");
    cluster.submit(gang.clone());
    let why = scheduler::explain(&cluster.state, &gang).refusals.to_string();
    assert_eq!(why, "0 of the gang's 2 runs fit; 2 nodes: not enough free cpu");
    cluster.now = cluster.now + Millis(OVERDUE_MS);
    // The other job is overdue as well, and gets one more run.
    for oldest in 1..=5 {
        cluster
            .step(|a| if a.id.0 == oldest { AllocStatus::Complete } else { AllocStatus::Running });
        cluster.settle();
    }
    assert_eq!(cluster.running("gang").len(), 2);
}
