//! Finds known passwords in what a task or a check has printed, also those that a limit has cut.
//!
//! Agents keep the end of an output, and the beginning of a command or an error. Hiding a piece that
//! is there by chance would reveal it, so a short one only counts as a word of a text that was cut.

use std::ops::Range;

use super::{LONG_BYTES, Passwords, expects_password, in_text, in_urls};

/// From this length, a piece of a password is not at the edge of a text by chance.
const PIECE_BYTES: usize = 8;
/// No limit cuts a text to less than this.
const CUT_BYTES: usize = 250;
/// Places of each kind in a text at which a cut is looked for. Internal.
const CUTS_MAX: usize = 4;
/// Precedes the exit code of a check, and then its output.
const CHECK_EXIT: &str = " exited with code ";

fn is_boundary(letter: char) -> bool {
    !letter.is_alphanumeric()
}

impl Passwords {
    /// Where these passwords, their pieces, and passwords in URLs are in an output.
    pub(super) fn in_output(&self, text: &str) -> Vec<Range<usize>> {
        let mut found = [in_urls(text), self.occurrences(text, 1, is_boundary)].concat();
        if self.is_empty() {
            return found;
        }
        let expected = in_text(text);
        let is_long = text.len() >= CUT_BYTES;
        let outputs = text.match_indices(CHECK_EXIT).take(CUTS_MAX);
        let outputs = outputs.filter_map(|(at, _)| Some(text[at..].split_once(": ")?.1));
        // A cut within a character leaves replacement characters.
        let starts: Vec<usize> = outputs
            .chain([text])
            .map(|rest| text.len() - rest.trim_start_matches(char::REPLACEMENT_CHARACTER).len())
            .collect();
        let mut ends = vec![(text.len(), is_long)];
        for (mark, is_cut) in [("…", true), ("; ", false)] {
            ends.extend(text.match_indices(mark).take(CUTS_MAX).map(|(at, _)| (at, is_cut)));
        }
        for value in &self.values {
            // Even a common word is hidden after a password's name.
            for range in &expected {
                let rest = text[range.clone()].strip_prefix(value.as_str());
                if rest.is_some_and(|rest| rest.chars().next().is_none_or(is_boundary)) {
                    found.push(range.start..range.start + value.len());
                }
            }
            // Messages have only the first line of a text, or join its lines.
            for line in value.lines().map(str::trim) {
                if line.len() < value.len() && line.len() >= LONG_BYTES {
                    found.extend(text.match_indices(line).map(|(at, _)| at..at + line.len()));
                }
                let suffixes = starts.iter().filter_map(|at| self.suffix(line, text, *at, is_long));
                found.extend(suffixes);
                let prefixes =
                    ends.iter().filter_map(|(at, cut)| self.prefix(line, text, *at, *cut));
                found.extend(prefixes);
            }
        }
        found
    }

    /// The longest end of `value` that a text has from `start` on.
    fn suffix(&self, value: &str, text: &str, start: usize, is_cut: bool) -> Option<Range<usize>> {
        let mut pieces = value.char_indices().skip(1).map(|(at, _)| &value[at..]);
        let piece = pieces.find(|piece| text[start..].starts_with(*piece))?;
        let end = start + piece.len();
        let is_word = text[end..].chars().next().is_none_or(is_boundary);
        (self.is_distinctive(piece) || (is_cut && is_word)).then_some(start..end)
    }

    /// The longest beginning of `value` that a text has before `end`.
    fn prefix(&self, value: &str, text: &str, end: usize, is_cut: bool) -> Option<Range<usize>> {
        let mut pieces = value.char_indices().rev().map(|(at, _)| &value[..at]);
        let piece = pieces.find(|piece| !piece.is_empty() && text[..end].ends_with(*piece))?;
        let before = &text[..end - piece.len()];
        let is_word = expects_password(before)
            || before.ends_with('=')
            || (!self.is_common(value) && before.chars().next_back().is_none_or(is_boundary));
        (self.is_distinctive(piece) || (is_cut && is_word)).then_some(before.len()..end)
    }

    fn is_distinctive(&self, piece: &str) -> bool {
        piece.len() >= PIECE_BYTES && !self.is_common(piece)
    }
}
