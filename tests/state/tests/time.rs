//! Cluster time that is set.

use super::*;
use crate::model::access::ApiToken;
use crate::state::access::AccessChange;

const RIGHT: Timestamp = Timestamp(1_800_000_000_000);
const WRONG: Timestamp = Timestamp(RIGHT.0 + 40 * 86_400_000);

/// Applies an entry with this log time.
fn entry(state: &mut State, at: Timestamp, request: Request) -> Result<Reply, RejectedCode> {
    let stamp = Stamp { index: state.stamp().index + 1, at };
    state.apply_entry(stamp, &[request]).remove(0).map_err(|rejected| rejected.code)
}

fn begun(at: Timestamp) -> State {
    let mut state = State::newest();
    entry(&mut state, at, Command::FoundCluster { cluster_id: 1 }.into()).unwrap();
    state
}

fn set(state: &mut State, from: Timestamp, to: Timestamp) -> Result<Reply, RejectedCode> {
    entry(state, from, Command::SetTime { from, to }.into())
}

#[test]
fn what_was_on_its_way_does_not_undo_it() {
    let mut state = begun(WRONG);
    let once = || Request::idempotent("key".to_owned(), register("n1")).unwrap();
    entry(&mut state, WRONG, once()).unwrap();
    assert_eq!(set(&mut state, WRONG, RIGHT), Ok(Reply::Done));
    let mut state = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
    assert_eq!(set(&mut state, WRONG, RIGHT), Err(RejectedCode::Conflict));
    let token = ApiToken {
        created_at: WRONG,
        expires_at: Some(WRONG + Millis(1000)),
        ..ApiToken::named("late".parse().unwrap())
    };
    let create = Command::ChangeAccess(AccessChange::CreateToken { token, replace: false }.into());
    assert_eq!(entry(&mut state, WRONG, create.into()), Err(RejectedCode::Conflict));
    for (replies_before, kept) in [(WRONG - Millis(1000), 1), (RIGHT + Millis(1), 0)] {
        let garbage = Command::CollectGarbage { allocs: vec![], jobs: vec![], replies_before };
        entry(&mut state, WRONG + Millis(5), garbage.into()).unwrap();
        assert_eq!((state.stamp().at, testing::stored_replies(&state)), (RIGHT + Millis(5), kept));
    }
}

#[test]
fn a_snapshot_from_the_future_is_restored_into_the_present() {
    let mut saved = begun(WRONG);
    entry(&mut saved, WRONG, register("n1").into()).unwrap();
    let mut state = saved.clone();
    let bytes = bytes_of(&saved);
    set(&mut state, WRONG, RIGHT).unwrap();
    let length = bytes.len() as u64;
    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes);
    entry(&mut state, WRONG, Command::RestoreChunk { offset: 0, bytes }.into()).unwrap();
    entry(&mut state, WRONG, Command::RestoreCommit { length, checksum, keep_zk: false }.into())
        .unwrap();
    assert_eq!(state.nodes().next().unwrap().state_since, RIGHT);
    assert_eq!((state.stamp().at, state.log_time()), (RIGHT, WRONG));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn work_is_as_if_the_clock_had_been_right(
        commands in prop::collection::vec(arb_command(), 1..80),
        forward in any::<bool>(),
    ) {
        let (from, to) = if forward { (RIGHT, WRONG) } else { (WRONG, RIGHT) };
        let [mut wrong, right] = [from, to].map(|end| {
            let mut state = begun(end - Millis(100_000));
            for (command, number) in commands.iter().zip(0..) {
                let _ = entry(&mut state, end - Millis(100_000 - number), command.clone().into());
            }
            state
        });
        prop_assert_eq!(set(&mut wrong, from, to), Ok(Reply::Done));
        prop_assert_eq!(wrong.stamp().at, to);
        prop_assert_eq!(Vec::from_iter(wrong.jobs()), Vec::from_iter(right.jobs()));
        prop_assert_eq!(Vec::from_iter(wrong.nodes()), Vec::from_iter(right.nodes()));
        prop_assert_eq!(Vec::from_iter(wrong.allocs()), Vec::from_iter(right.allocs()));
        prop_assert_eq!(Vec::from_iter(wrong.deployments()), Vec::from_iter(right.deployments()));
    }
}
