//! The stored reply to a refused request, and what its retry gets.

use super::*;

/// A refusal, and a command that removes its cause.
struct Case {
    refused: Command,
    remedy: Command,
    /// Whether the refusal has a reason, which gives its sentence.
    has_reason: bool,
}

fn cases() -> [Case; 2] {
    let stop = Command::StopJob { job: id("web"), purge: false };
    let submit = Command::SubmitJob { spec: service("web", 1), if_version: None };
    [
        Case { refused: stop, remedy: submit, has_reason: true },
        Case {
            refused: secrets::put("a", 1, 1),
            remedy: secrets::keys(&[1], &[]),
            has_reason: false,
        },
    ]
}

fn send(state: &mut State, key: &str, command: &Command) -> Result<Reply, Rejected> {
    let index = state.stamp().index + 1;
    let request = Request::idempotent(key.to_owned(), command.clone()).unwrap();
    let applied = state.apply(Stamp { index, at: Timestamp(index * 1000) }, &request);
    assert!(applied.reply.is_ok() || applied.events.is_empty());
    applied.reply
}

fn is_stored(state: &State, sentence: &str) -> bool {
    bytes_of(state).windows(sentence.len()).any(|part| part == sentence.as_bytes())
}

#[test]
fn a_retry_gets_the_same_refusal_although_no_sentence_is_stored() {
    for (format, Case { refused, .. }) in
        [3, 5, format::FORMAT].into_iter().flat_map(|format| cases().map(|case| (format, case)))
    {
        let mut state = of_format(format);
        let first = send(&mut state, "k", &refused).unwrap_err();
        upgrade(&mut state);
        assert!(!is_stored(&state, &first.message), "{format}: {first}");
        for mut state in [snapshot::read(&mut bytes_of(&state).as_slice()).unwrap(), state] {
            let again = send(&mut state, "k", &refused).unwrap_err();
            assert_eq!((again.code, &again.message), (first.code, &first.message), "{format}");
            assert!(!is_stored(&state, &first.message));
        }
    }
}

#[test]
fn a_retry_stays_refused_and_changes_nothing_after_the_cause_has_gone() {
    for Case { refused, remedy, has_reason } in cases() {
        for mut state in [of_format(5), State::newest()] {
            let first = send(&mut state, "k", &refused).unwrap_err();
            assert_eq!(first.reason_code().is_some(), has_reason, "{first}");
            upgrade(&mut state);
            send(&mut state, "remedy", &remedy).unwrap();

            // A stored success is known to change nothing but the position in the log.
            let mut unchanged = state.clone();
            send(&mut unchanged, "remedy", &remedy).unwrap();
            let again = send(&mut state, "k", &refused).unwrap_err();
            assert_eq!(bytes_of(&state), bytes_of(&unchanged));
            assert_eq!((again.code, again.reason_code()), (first.code, first.reason_code()));
            if has_reason {
                assert_eq!(again.message, first.message);
            } else {
                assert!(again.message.ends_with("use a new key"), "{again}");
            }
            send(&mut state, "new", &refused).unwrap();
        }
    }
}

#[test]
fn format_5_stores_a_sentence_that_no_reason_gives_and_repeats_it() {
    for Case { refused, remedy, has_reason } in cases() {
        let mut state = of_format(5);
        let first = send(&mut state, "k", &refused).unwrap_err();
        assert_eq!(is_stored(&state, &first.message), !has_reason);
        send(&mut state, "remedy", &remedy).unwrap();
        assert_eq!(send(&mut state, "k", &refused), Err(first));
    }
}
