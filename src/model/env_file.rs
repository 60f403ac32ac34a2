//! Parses the files of `env_file`, in Compose's format.

use std::collections::BTreeMap;

use super::budget::ExpansionBudget;

/// A variable with its value.
pub(crate) type Entry = (String, String);

/// What a line is wrong with.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mistake {
    pub(crate) line: usize,
    pub(crate) message: String,
}

/// Parses lines of `KEY=VALUE`; a later one wins.
///
/// Values may be in quotes and then go over several lines. Except in single quotes, references to
/// variables are replaced: by those of `look_up`, and by earlier lines. A line with only a key takes
/// its value from `look_up`. `unset` gets the names of variables without a value.
///
/// # Errors
/// The first mistake, or the line that exceeds the budget.
pub(crate) fn parse(
    text: &str,
    look_up: &dyn Fn(&str) -> Option<String>,
    unset: &mut Vec<String>,
    budget: &ExpansionBudget,
) -> Result<Vec<Entry>, Mistake> {
    let mut entries: Vec<Entry> = Vec::new();
    // The last entry of each key.
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    let mut rest = text;
    while !rest.is_empty() {
        let at = text.len() - rest.len();
        let wrong = |message: String| {
            let line = 1 + text[..at].matches('\n').count();
            Mistake { line, message }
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
            }
            rest = next;
            continue;
        };
        let key = key(&this[..sign]).map_err(wrong)?.to_owned();
        // In the whole text, since a value in quotes may have several lines.
        let start = rest.len() - rest.trim_start().len() + sign + 1;
        let value = rest[start..].trim_start_matches([' ', '\t']);
        let known = |name: &str| {
            look_up(name).or_else(|| places.get(name).map(|place| entries[*place].1.clone()))
        };
        let value = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let (inside, after) = quoted(&value[1..], quote)
                    .ok_or_else(|| wrong(format!("{key} has an unclosed quote")))?;
                let (left, below) = after.split_once('\n').unwrap_or((after, ""));
                let left = left.trim();
                if !(left.is_empty() || left.starts_with('#')) {
                    return Err(wrong(format!("{key} has text after its closing quote")));
                }
                rest = below;
                if quote == '\'' { Ok(inside) } else { budget.fill(&inside, &known, unset) }
            }
            _ => {
                rest = next;
                let value = value.lines().next().unwrap_or_default();
                budget.fill(without_comment(value).trim(), &known, unset)
            }
        };
        places.insert(key.clone(), entries.len());
        entries.push((key, value.map_err(wrong)?));
    }
    Ok(entries)
}

/// Parses lines of `KEY=VALUE` whose values are taken as they are (`format: raw`).
///
/// # Errors
/// The first mistake.
pub(crate) fn parse_raw(text: &str) -> Result<Vec<Entry>, Mistake> {
    let lines = text.lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    lines
        .map(|(i, line)| {
            let wrong = |message: String| Mistake { line: i + 1, message };
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            Ok((key(name).map_err(wrong)?.to_owned(), value.to_owned()))
        })
        .collect()
}

/// The name of a variable, without `export`.
fn key(text: &str) -> Result<&str, String> {
    let text = text.trim();
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let key = exported.unwrap_or(text).trim();
    match key.is_empty() || key.contains(|c: char| !c.is_ascii_graphic()) {
        true => Err(format!("{text:?} is not a valid variable name; use KEY=VALUE")),
        false => Ok(key),
    }
}

/// The text up to the closing quote, without its escapes, and what follows; none without a closing
/// quote. Dollar signs that were escaped are doubled, for [`ExpansionBudget::fill`].
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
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
            _ => inside.extend([c, escaped]),
        }
    }
    None
}

/// A comment begins with `#` after a space.
fn without_comment(value: &str) -> &str {
    let comment = value.char_indices().find(|(at, c)| {
        *c == '#' && value[..*at].chars().next_back().is_none_or(char::is_whitespace)
    });
    comment.map_or(value, |(at, _)| &value[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Entry>, Mistake> {
        let look_up = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        parse(text, &look_up, &mut Vec::new(), &ExpansionBudget::default())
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
        let raw = parse_raw("# no\nA=\"1\" # all\n\nB=$A\nC\n").unwrap();
        let expected = [("A", "\"1\" # all"), ("B", "$A"), ("C", "")];
        assert_eq!(raw, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    #[test]
    fn mistakes_have_their_line() {
        for (text, line, message) in [
            ("A=1\nB=\"open\nC=2", 2, "B has an unclosed quote"),
            ("\nA='x' y", 2, "A has text after its closing quote"),
            ("A B=1", 1, "\"A B\" is not a valid variable name; use KEY=VALUE"),
            ("=1", 1, "\"\" is not a valid variable name; use KEY=VALUE"),
            ("A=\"1\n2\"\nB=${X:?set it}", 3, "variable X is not set: set it"),
        ] {
            let message = message.to_owned();
            assert_eq!(read(text), Err(Mistake { line, message }), "{text}");
        }
    }
}
