//! The defaults of a service: those of Compose, not those of job files.

use super::*;
use crate::model::time::Millis;

#[test]
fn only_reservations_reserve_and_only_limits_limit() {
    for (keys, reserved, limits) in [
        ("", (0, 0), (None, None)),
        ("mem_reservation: 32m", (0, 32 << 20), (None, None)),
        (
            "deploy: { resources: { reservations: { memory: 32M, cpus: 1 } } }",
            (1000, 32 << 20),
            (None, None),
        ),
        ("mem_limit: 1g, cpus: 0.05", (0, 0), (Some(50), Some(1 << 30))),
    ] {
        let own = service(keys).tasks.remove(0).resources;
        assert_eq!((own.reserved().cpu_milli, own.reserved().memory), reserved, "{keys}");
        assert_eq!((own.cpu_milli, own.memory), limits, "{keys}");
    }
}

#[test]
fn restarts_end_only_at_a_stated_maximum() {
    for (keys, on_node, elsewhere) in [
        ("restart: on-failure", 3, None),
        ("restart: 'on-failure:0'", 3, None),
        ("restart: 'on-failure:5'", 5, Some(0)),
        ("deploy: { restart_policy: { max_attempts: 0 } }", 3, None),
        ("deploy: { restart_policy: { max_attempts: 2 } }", 2, Some(0)),
    ] {
        let job = service(keys);
        assert_eq!((job.restart.attempts, job.reschedule.attempts), (on_node, elsewhere), "{keys}");
    }
    assert_eq!(
        service("restart: on-failure, deploy: { mode: replicated-job }").restart.attempts,
        10
    );
}

#[test]
fn a_stop_is_delayed_only_if_another_replica_takes_the_clients() {
    assert_eq!(service("ports: [80]").shutdown_delay, Millis(0));
    for keys in ["scale: 2", "deploy: { update_config: { order: start-first } }"] {
        assert_eq!(service(keys).shutdown_delay, JobSpec::shutdown_delay_default());
    }
}
