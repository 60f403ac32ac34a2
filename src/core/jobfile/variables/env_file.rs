//! Parses the files of `env_file`, in Compose's format.

use std::collections::{BTreeMap, BTreeSet};

use crate::syntax::reader::DiagnosticKind;
use crate::variables::budget::ExpansionBudget;
use crate::variables::missing::{self, FilledText};

/// A variable with its value.
pub(crate) type Entry = (String, String);

/// Whether a text has a dollar sign that may be meant as it is. What follows it is then a part of
/// the value, and must not be printed as the name of a variable.
pub(crate) fn has_bare_dollar(text: &str) -> bool {
    !text.starts_with('$') && !text.contains("${")
}

/// A reference to a variable without a value.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UnsetVariable {
    Named(String),
    /// Its name may be the rest of a value, so this is the variable that has the reference.
    InValue(String),
    /// A variable of the file that lacks a part because of one, with what is left of its value.
    Incomplete(String, String),
    /// A line with only this key, which is left out.
    Omitted(String),
}

/// A syntax error in a line, or the line that exceeds the budget.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EnvFileError {
    pub(crate) line: usize,
    pub(crate) message: String,
    pub(crate) kind: DiagnosticKind,
}

/// The kind of file that refers to the env file, which determines its syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// A comment begins at any `#` after white space, and there are few escapes.
    JobFile,
    /// A comment begins at ` #` within the value, and the escapes are those of `echo`.
    Compose,
}

/// Parses lines of `KEY=VALUE`; a later one wins.
///
/// Values may be in quotes and then go over several lines. Except in single quotes, references to
/// variables are replaced: by those of `look_up`, and by earlier lines. A line with only a key takes
/// its value from `look_up`. `unset` gets the variables without a value.
///
/// # Errors
/// The first mistake, or the line that exceeds the budget.
pub(crate) fn parse(
    text: &str,
    dialect: Dialect,
    look_up: &dyn Fn(&str) -> Option<String>,
    unset: &mut Vec<UnsetVariable>,
    budget: &ExpansionBudget,
) -> Result<Vec<Entry>, EnvFileError> {
    parse_after(&BTreeMap::new(), text, dialect, look_up, unset, budget)
}

/// Like [`parse`], with the variables of earlier files as if they were its first lines.
///
/// # Errors
/// Like [`parse`].
pub(super) fn parse_after(
    earlier: &BTreeMap<String, String>,
    text: &str,
    dialect: Dialect,
    look_up: &dyn Fn(&str) -> Option<String>,
    unset: &mut Vec<UnsetVariable>,
    budget: &ExpansionBudget,
) -> Result<Vec<Entry>, EnvFileError> {
    let mut entries: Vec<Entry> = Vec::new();
    // The last entry of each key.
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    let mut incomplete: BTreeSet<String> = BTreeSet::new();
    let mut rest = text;
    while !rest.is_empty() {
        let at = text.len() - rest.len();
        let wrong = |message: String| {
            let line = 1 + text[..at].matches('\n').count();
            // Parsing ends at the line that exceeds the budget, so that this is then the cause.
            let kind = if budget.is_exceeded() {
                DiagnosticKind::ExceededBudget
            } else {
                DiagnosticKind::Other
            };
            EnvFileError { line, message, kind }
        };
        let (this, next) = rest.split_once('\n').unwrap_or((rest, ""));
        let this = this.trim();
        if this.is_empty() || this.starts_with('#') {
            rest = next;
            continue;
        }
        let Some(sign) = this.find(['=', ':']) else {
            let key = key(this).map_err(wrong)?;
            if let Some(value) = budget.value(|| look_up(key)) {
                places.insert(key.to_owned(), entries.len());
                entries.push((key.to_owned(), value));
            } else if budget.is_exceeded() {
                return Err(wrong(ExpansionBudget::message()));
            } else {
                unset.push(UnsetVariable::Omitted(key.to_owned()));
            }
            rest = next;
            continue;
        };
        let key = key(&this[..sign]).map_err(wrong)?.to_owned();
        // In the whole text, since a value in quotes may have several lines.
        let start = rest.len() - rest.trim_start().len() + sign + 1;
        let rest_of_line = &rest[start..];
        let value = rest_of_line.trim_start_matches([' ', '\t', '\u{a0}']);
        let known = |name: &str| {
            if let Some(text) = look_up(name) {
                return Some(FilledText { text, is_incomplete: false });
            }
            let own = places.get(name).map(|place| &entries[*place].1);
            let text = own.or(earlier.get(name))?.clone();
            Some(FilledText { text, is_incomplete: incomplete.contains(name) })
        };
        let mut fill = |written: &str| {
            let mut names = Vec::new();
            let filled = missing::fill(budget, written, &known, &mut names);
            if !names.is_empty() && has_bare_dollar(written) {
                unset.push(UnsetVariable::InValue(key.clone()));
            } else {
                unset.extend(names.into_iter().map(UnsetVariable::Named));
            }
            filled
        };
        let value = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let (inside, after) = quoted(&value[1..], quote, dialect)
                    .ok_or_else(|| wrong(format!("{key} has an unclosed quote")))?;
                let (left, below) = after.split_once('\n').unwrap_or((after, ""));
                let left = left.trim();
                if !(left.is_empty() || left.starts_with('#')) {
                    return Err(wrong(format!("{key} has text after its closing quote")));
                }
                rest = below;
                if quote == '\'' {
                    Ok(FilledText { text: inside, is_incomplete: false })
                } else {
                    fill(&inside)
                }
            }
            _ => {
                rest = next;
                let value = rest_of_line.lines().next().unwrap_or_default();
                fill(without_comment(value, dialect).trim())
            }
        };
        let FilledText { text: value, is_incomplete } = value.map_err(wrong)?;
        if is_incomplete {
            incomplete.insert(key.clone());
            unset.push(UnsetVariable::Incomplete(key.clone(), value.clone()));
        }
        places.insert(key.clone(), entries.len());
        entries.push((key, value));
    }
    Ok(entries)
}

/// Parses lines of `KEY=VALUE` whose values are taken as they are (`format: raw`).
///
/// # Errors
/// The first mistake.
pub(super) fn parse_raw(
    text: &str,
    without_value: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<Entry>, EnvFileError> {
    let mut entries = Vec::new();
    for (line, text) in (1..).zip(text.lines().map(str::trim_start)) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let pair = text.split_once('=');
        let name = key(pair.map_or(text, |(name, _)| name));
        let name =
            name.map_err(|message| EnvFileError { line, message, kind: DiagnosticKind::Other })?;
        let value = pair.map(|(_, value)| value.to_owned()).or_else(|| without_value(name));
        entries.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok(entries)
}

/// The name of a variable, without `export`.
fn key(text: &str) -> Result<&str, String> {
    let text = text.trim();
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let key = exported.unwrap_or(text).trim();
    if key.is_empty() || key.contains(|c: char| !c.is_ascii_graphic()) {
        let name = crate::values::without_value(key);
        Err(format!("{name:?} is not a valid variable name; use KEY=VALUE"))
    } else {
        Ok(key)
    }
}

/// The text up to the closing quote, without its escapes, and what follows; none without a closing
/// quote. Dollar signs that were escaped are doubled, for [`ExpansionBudget::fill`].
fn quoted(text: &str, quote: char, dialect: Dialect) -> Option<(String, &str)> {
    let mut inside = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        if c == quote {
            return Some((inside, &text[at + 1..]));
        }
        if c != '\\' {
            inside.push(c);
            continue;
        }
        let (_, escaped) = chars.next()?;
        match (quote, escaped) {
            ('\'', '\'') | ('"', '"' | '\\') => inside.push(escaped),
            ('"', 'n') => inside.push('\n'),
            ('"', 'r') => inside.push('\r'),
            ('"', 't') => inside.push('\t'),
            ('"', '$') => inside.push_str("$$"),
            ('"', _) if dialect == Dialect::Compose => match echo_escape(&text[at + 1..]) {
                Some((meant, digits)) => {
                    inside.push(meant);
                    chars.by_ref().take(digits).for_each(drop);
                }
                None => inside.extend([c, escaped]),
            },
            _ => inside.extend([c, escaped]),
        }
    }
    None
}

/// The character that the text after a backslash stands for, and the number of its octal digits.
fn echo_escape(text: &str) -> Option<(char, usize)> {
    Some(match text.chars().next()? {
        'a' => ('\x07', 0),
        'b' => ('\x08', 0),
        'f' => ('\x0c', 0),
        'v' => ('\x0b', 0),
        '0' => (u8::from_str_radix(text.get(..4)?, 8).ok()?.into(), 3),
        _ => return None,
    })
}

fn without_comment(value: &str, dialect: Dialect) -> &str {
    if dialect == Dialect::Compose {
        return value.trim_start().split(" #").next().unwrap_or_default();
    }
    let comment = value.char_indices().find(|(at, c)| {
        *c == '#' && value[..*at].chars().next_back().is_some_and(char::is_whitespace)
    });
    comment.map_or(value, |(at, _)| &value[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Entry>, EnvFileError> {
        let look_up = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        parse(text, Dialect::JobFile, &look_up, &mut Vec::new(), &ExpansionBudget::default())
    }

    #[test]
    fn values_are_read_as_in_compose() {
        let text = "# a comment\r\n\r\nA=1\r\n  B = two words # not this\nexport C=a#b\nD=\nE: yaml\n\
                    F='$HOME \\'it\\' # here' # comment\nG=\"$HOME\\n\\$A ${A} \\\"q\\\"\"\nH=\"one\ntwo\"\n\
                    HOME\nNOT_SET\nI=${A}${NONE:-x}$$\nJ=a:b=c\n  K=last";
        let expected = [
            ("A", "1"),
            ("B", "two words"),
            ("C", "a#b"),
            ("D", ""),
            ("E", "yaml"),
            ("F", "$HOME 'it' # here"),
            ("G", "/root\n$A 1 \"q\""),
            ("H", "one\ntwo"),
            ("HOME", "/root"),
            ("I", "1x$"),
            ("J", "a:b=c"),
            ("K", "last"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(read(text).unwrap(), expected);
        let raw = parse_raw("# no\nA=\"1\" # all\n\nB=$A\nC\n", &|_| Some(String::new())).unwrap();
        let expected = [("A", "\"1\" # all"), ("B", "$A"), ("C", "")];
        assert_eq!(raw, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    #[test]
    fn job_files_keep_their_comments_and_backslashes() {
        for (line, value) in
            [("A=#x", "#x"), ("A= # x", ""), ("A=x\t# y", "x"), (r#"A="\bin""#, r"\bin")]
        {
            assert_eq!(read(line).unwrap()[0].1, value, "{line}");
        }
    }

    #[test]
    fn mistakes_have_their_line() {
        for (text, line, message) in [
            ("A=1\nB=\"open\nC=2", 2, "B has an unclosed quote"),
            ("\nA='x' y", 2, "A has text after its closing quote"),
            ("PW hush", 1, "\"PW…\" is not a valid variable name; use KEY=VALUE"),
            ("=1", 1, "\"\" is not a valid variable name; use KEY=VALUE"),
            ("A=\"1\n2\"\nB=${X:?set it}", 3, "variable X is not set: set it"),
        ] {
            let message = message.to_owned();
            let kind = DiagnosticKind::Other;
            assert_eq!(read(text), Err(EnvFileError { line, message, kind }), "{text}");
        }
    }
}
