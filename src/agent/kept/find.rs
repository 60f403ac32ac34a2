//! Reads kept output: all of it, or the last lines.

use std::fs::File;
use std::path::Path;
use std::rc::Rc;

use tokio::sync::mpsc;

use super::block::{self, Head, Lines, Open};
use super::segments::Part;
use crate::agent::log_scan::Scan;
use crate::agent::runtime::{After, Filter, Line, LogQuery};

/// What a reader sees in the place of a damaged block.
const DAMAGED: &str = "lines are missing here: a file of their node is damaged";

/// Sends the wanted lines of these files, and of what is not in a file yet, up to these times. Blocks its
/// thread.
pub(super) fn find(
    parts: &[Part],
    open: Open,
    (query, to): (&LogQuery, After),
    sink: &mpsc::Sender<Line>,
) {
    let mut scan = Scan::new(query, sink);
    if let Some(count) = query.tail {
        return last(parts, open, (query, to), count as usize, &mut scan);
    }
    let mut send = |lines| each(lines, (query, to), &mut scan, |scan, line, _| scan.send(line));
    for part in parts {
        let Ok(file) = File::open(&part.path) else { continue };
        for (at, head) in heads(&file, part.length).filter(|(_, head)| may_have(head, query)) {
            if !send(lines(&part.path, &file, at, &head)) {
                return;
            }
        }
    }
    send(open.lines());
}

/// Passes each wanted line of a block to `take`, and whether it begins a line of the task. False if
/// `take` has returned that, or the scan is over.
fn each<'q>(
    mut lines: Lines,
    (query, to): (&LogQuery, After),
    scan: &mut Scan<'q>,
    mut take: impl FnMut(&mut Scan<'q>, Line, bool) -> bool,
) -> bool {
    let (mut filter, mut inside) = (Filter::new(query), [false; 2]);
    lines.all(|line| {
        if !scan.proceed(line.text.len()) {
            return false;
        }
        if line.at > to.of(line.stderr) || !filter.wants(&line) {
            return true;
        }
        let begins = !std::mem::replace(&mut inside[usize::from(line.stderr)], line.more);
        take(scan, line, begins)
    })
}

/// The blocks of a file with their places.
fn heads(file: &File, length: u64) -> impl Iterator<Item = (u64, Head)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let head = Head::read(file, at).filter(|head| head.end(at) <= length)?;
        let found = (at, head);
        at = head.end(at);
        Some(found)
    })
}

/// Whether a block can have lines of the wanted time.
fn may_have(head: &Head, query: &LogQuery) -> bool {
    let is_late_enough =
        head.last.stdout > query.after.stdout || head.last.stderr > query.after.stderr;
    is_late_enough && query.until.is_none_or(|until| head.first <= until)
}

/// The lines of a block, or one that says that they are lost.
fn lines(path: &Path, file: &File, at: u64, head: &Head) -> Lines {
    block::read(file, at, head).unwrap_or_else(|error| {
        tracing::warn!(file = %path.display(), %error, "lost kept output");
        let (mut open, text) = (Open::default(), DAMAGED.as_bytes().into());
        open.push(&Line { at: head.first, stderr: false, text, more: false, gap: true });
        open.lines()
    })
}

/// The times of the last lines in these files.
pub(super) fn last_times(parts: &[Part]) -> After {
    parts.iter().fold(After::default(), |last, part| match File::open(&part.path) {
        Ok(file) => heads(&file, part.length).fold(last, |last, (_, head)| last.max(head.last)),
        Err(_) => last,
    })
}

/// Sends the last lines. Counts them from the newest block backwards, then reads their blocks again: they
/// can be gigabytes. A line in several parts counts once.
fn last(parts: &[Part], open: Open, wanted: (&LogQuery, After), count: usize, scan: &mut Scan<'_>) {
    let mut count_in = |lines| {
        let mut found = 0;
        let count = |_: &mut Scan<'_>, _, begins| {
            found += usize::from(begins);
            true
        };
        each(lines, wanted, scan, count).then_some(found)
    };
    let Some(mut whole) = count_in(open.clone().lines()) else { return };
    let mut blocks = Vec::new();
    'parts: for part in parts.iter().rev() {
        let Ok(file) = File::open(&part.path).map(Rc::new) else { continue };
        let heads = heads(&file, part.length).filter(|(_, head)| may_have(head, wanted.0));
        for (at, head) in heads.collect::<Vec<_>>().into_iter().rev() {
            if whole >= count {
                break 'parts;
            }
            let Some(found) = count_in(lines(&part.path, &file, at, &head)) else { return };
            whole += found;
            if found > 0 {
                blocks.push((&part.path, file.clone(), at, head));
            }
        }
    }
    let (surplus, mut begun) = (whole.saturating_sub(count), 0);
    let blocks =
        blocks.into_iter().rev().map(|(path, file, at, head)| lines(path, &file, at, &head));
    blocks.chain([open.lines()]).all(|lines| {
        each(lines, wanted, scan, |scan, line, begins| {
            // The parts of a line go together.
            begun += usize::from(begins);
            begun <= surplus || scan.send(line)
        })
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(texts: &[&'static str]) -> Open {
        let mut open = Open::default();
        for text in texts {
            let (more, text) = (text.ends_with('-'), text.as_bytes().into());
            open.push(&Line { at: 1, stderr: false, text, more, gap: false });
        }
        open
    }

    #[test]
    fn the_last_lines_are_found_across_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0");
        let blocks = [&["a1", "a2-", "rest", "a3"][..], &["b1"], &["a4", "b2"]];
        let bytes = blocks.map(|texts| block(texts).pack().unwrap()).concat();
        std::fs::write(&path, &bytes).unwrap();
        let parts = [Part { number: 0, path, length: bytes.len() as u64 }];
        for (tail, grep, expected) in [
            (Some(0), "", ""),
            (Some(1), "", "a5"),
            (Some(2), "", "b2 a5"),
            (Some(3), "a", "a3 a4 a5"),
            (Some(4), "a", "a2- rest a3 a4 a5"),
            (Some(9), "b", "b1 b2"),
            (None, "[25]", "a2- rest b2 a5"),
        ] {
            let query = LogQuery { tail, grep: grep.parse().ok(), ..LogQuery::default() };
            let (sink, mut lines) = mpsc::channel(100);
            find(&parts, block(&["a5"]), (&query, After::both(u64::MAX)), &sink);
            let texts = std::iter::from_fn(|| lines.try_recv().ok());
            let texts: Vec<_> =
                texts.map(|line| String::from_utf8(line.text.into()).unwrap()).collect();
            assert_eq!(texts.join(" "), expected, "{tail:?} {grep}");
        }
    }
}
