//! Replaces the values of a job in what its tasks and checks have printed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;

use super::{HIDDEN, Place, hide_url_passwords, visit};

/// A shorter value occurs in other texts by chance, and replacing it there would reveal it.
const VALUE_CHARS_MIN: usize = 12;
/// The same for a secret, which is worth some mangled text.
const SECRET_CHARS_MIN: usize = 6;
/// The same for the piece of a value at which a limit has cut a text.
const PIECE_BYTES_MIN: usize = 8;

/// The long values of a job, each with what replaces it: `$NAME` for a variable, else [`HIDDEN`].
#[derive(Debug, Clone, Default)]
pub struct KnownValues {
    /// The longest first, since one can contain another.
    values: BTreeSet<(Reverse<usize>, String, String)>,
}

impl KnownValues {
    /// Those of a job file.
    pub fn of(mut file: Value) -> Self {
        let mut all = Self::default();
        visit("", &mut file, &mut |place, value| match place {
            Place::Variable(name) => all.add_variable(name, value),
            Place::Command => all.add_command(value),
            Place::OtherValue => all.add(value, HIDDEN),
            Place::Public => {}
        });
        all
    }

    /// Adds the value of a variable or an input.
    pub fn add_variable(&mut self, name: &str, value: &Value) {
        self.add(value, &format!("${name}"));
    }

    /// Adds the value of a secret.
    pub fn add_secret(&mut self, value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        let text = text.trim();
        self.add_text(text, HIDDEN);
        if text.chars().nth(SECRET_CHARS_MIN - 1).is_some() {
            self.values.insert((Reverse(text.len()), text.to_owned(), HIDDEN.to_owned()));
        }
    }

    /// Programs and paths stay, since most errors are about them.
    fn add_command(&mut self, command: &Value) {
        let Value::Array(words) = command else { return self.add(command, HIDDEN) };
        let arguments = Vec::from_iter(words.iter().skip(1).filter_map(Value::as_str));
        let line = arguments.join(" ");
        for text in arguments.into_iter().chain([&*line]) {
            if !text.starts_with(['/', '.']) || text.contains(' ') {
                self.add_text(text, HIDDEN);
            }
            if let Some((_, of_option)) = text.split_once('=') {
                self.add_text(of_option, HIDDEN);
            }
        }
    }

    fn add(&mut self, value: &Value, shown: &str) {
        match value {
            Value::String(text) => self.add_text(text, shown),
            Value::Array(items) => items.iter().for_each(|item| self.add(item, shown)),
            Value::Object(map) => map.values().for_each(|item| self.add(item, shown)),
            other => self.add_text(&other.to_string(), shown),
        }
    }

    /// By lines, since output is.
    fn add_text(&mut self, text: &str, shown: &str) {
        for line in text.lines().map(str::trim) {
            if line.chars().nth(VALUE_CHARS_MIN - 1).is_some() {
                self.values.insert((Reverse(line.len()), line.to_owned(), shown.to_owned()));
            }
        }
    }

    /// Replaces these values in a report, which an agent may have cut. The text grows by half at
    /// most, so that the report still fits into a log entry.
    pub fn replace_in(&self, text: &mut String) {
        let max = text.len() * 3 / 2 + HIDDEN.len();
        self.replace_whole(text);
        self.values.iter().for_each(|(_, value, shown)| replace_cut(text, value, shown));
        text.truncate(text.floor_char_boundary(max));
    }

    /// Replaces these values where they are complete, and hides the passwords of URLs.
    pub fn replace_whole(&self, text: &mut String) {
        for (_, value, shown) in &self.values {
            if text.contains(value) {
                *text = text.replace(value, shown);
            }
        }
        hide_url_passwords(text);
    }
}

/// Agents keep the end of an output, and the beginning of a command or an error, before `…`.
fn replace_cut(text: &mut String, value: &str, shown: &str) {
    let cuts = || value.char_indices().map(|(at, _)| value.split_at(at));
    // A cut within a character leaves replacement characters.
    let start = text.len() - text.trim_start_matches(char::REPLACEMENT_CHARACTER).len();
    let mut ends = cuts().map(|(_, end)| end).filter(|end| end.len() >= PIECE_BYTES_MIN);
    if let Some(end) = ends.find(|end| text[start..].starts_with(end)) {
        text.replace_range(..start + end.len(), shown);
    }
    let Some(cut) = text.find('…') else { return };
    let mut starts = cuts().rev().map(|(start, _)| start);
    if let Some(start) = starts.find(|start| text[..cut].ends_with(start))
        && start.len() >= PIECE_BYTES_MIN
    {
        text.replace_range(cut - start.len()..cut, shown);
    }
}
