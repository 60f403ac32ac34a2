//! Each kill for memory counts once.

use super::*;

fn read(bench: &mut Bench, count: u64) {
    let started_at = bench.report(1).tasks.values().next().unwrap().started_at;
    let kills = GroupKills { inode: 1, count };
    bench.handle_event(Event::KillsRead { key: key(1, "web"), started_at, kills });
}

/// The kills, and whether an exit is blamed on memory.
fn reported(bench: &Bench) -> (u32, bool) {
    let exits = bench.report(1).tasks.values().next().unwrap().exits.as_ref().unwrap();
    (exits.oom_kills, exits.last.iter().any(|exit| exit.reason.contains("memory")))
}

fn after_kills(count: u64) -> Bench {
    let mut bench = synced();
    bench.order(vec![service(1, 1)], Vec::new());
    bench.settle();
    read(&mut bench, count);
    read(&mut bench, count);
    bench
}

#[test]
fn an_exit_does_not_repeat_the_kills_that_were_read() {
    for (code, delay, expected) in
        [(1, 5000, (2, false)), (137, 100, (2, true)), (137, 5000, (3, true))]
    {
        let mut bench = after_kills(2);
        assert_eq!(reported(&bench), (2, false));
        bench.pass(delay);
        bench.die(key(1, "web"), TaskExit { oom_killed: true, ..exit(code) });
        assert_eq!(reported(&bench), expected);
        // The restart keeps the group.
        read(&mut bench, expected.0.into());
        assert_eq!(reported(&bench), expected);
    }
}

#[test]
fn a_requested_stop_is_not_blamed_on_memory() {
    for count in [0, 1] {
        let mut bench = after_kills(count);
        bench.order(Vec::new(), vec![(1, 2)]);
        bench.die(key(1, "web"), TaskExit { oom_killed: true, ..exit(137) });
        assert_eq!(reported(&bench), (1, false));
    }
}
