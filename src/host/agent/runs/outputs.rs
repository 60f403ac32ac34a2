//! Parses what a step has written to `$ORCH_OUTPUT`.

use std::collections::BTreeMap;

/// Why `$ORCH_OUTPUT` is not valid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepOutputsError {
    /// A value of several lines lacks its delimiter.
    #[error("output {name:?} has no end; write a line {delimiter:?} after its value")]
    NoEnd { name: String, delimiter: String },
    /// A line has neither form.
    #[error(
        "$ORCH_OUTPUT has the line {line:?}; write NAME=VALUE, or for several lines NAME<<END, the \
         value, and END"
    )]
    InvalidLine { line: String },
}

/// Reads lines of `NAME=VALUE`, and values of several lines between `NAME<<END` and a line `END`.
/// Of several with the same name, the last one counts.
///
/// # Errors
/// A line has neither form, or a value has no end.
pub fn parse_outputs(text: &str) -> Result<BTreeMap<String, String>, StepOutputsError> {
    let mut outputs = BTreeMap::new();
    let mut lines = text.split_inclusive('\n');
    while let Some(line) = lines.next().map(without_line_ending) {
        if line.trim().is_empty() {
            continue;
        }
        // The first of `=` and `<<` decides.
        let block = line.split_once("<<").filter(|(name, _)| !name.contains('='));
        let (name, value) = match (block, line.split_once('=')) {
            (Some((name, delimiter)), _) if !delimiter.trim().is_empty() => {
                let name = name.trim();
                let delimiter = delimiter.trim();
                let value =
                    read_block(&mut lines, delimiter).ok_or_else(|| StepOutputsError::NoEnd {
                        name: name.to_owned(),
                        delimiter: delimiter.to_owned(),
                    })?;
                (name, value)
            }
            (None, Some((name, value))) => (name.trim(), value.to_owned()),
            _ => return Err(StepOutputsError::InvalidLine { line: line.to_owned() }),
        };
        outputs.insert(name.to_owned(), value);
    }
    Ok(outputs)
}

/// The lines before the delimiter, without the last line ending.
fn read_block<'t>(lines: &mut impl Iterator<Item = &'t str>, delimiter: &str) -> Option<String> {
    let mut value = String::new();
    for line in lines {
        if without_line_ending(line) == delimiter {
            return Some(without_line_ending(&value).to_owned());
        }
        value.push_str(line);
    }
    None
}

fn without_line_ending(text: &str) -> &str {
    text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_several_lines_ends_at_its_delimiter() {
        for (text, value) in [
            ("a<<END\none\n\ntwo=2\n END\nEND\n", "one\n\ntwo=2\n END"),
            ("a<<END\nEND", ""),
            ("a<<END\none\n\nEND\n", "one\n"),
            ("a<<x=\r\none\r\ntwo\r\nx=\r\n", "one\r\ntwo"),
            ("a=1<<2\n", "1<<2"),
        ] {
            assert_eq!(parse_outputs(text), Ok([("a".to_owned(), value.to_owned())].into()));
        }
        assert_eq!(parse_outputs("a<<E\n1\nE\nb=2\n").unwrap()["b"], "2");
        assert!(
            parse_outputs("a<<END\noneEND\n").unwrap_err().to_string().contains("\"a\" has no end")
        );
        for text in ["a<<\n\n", "a=1\ntwo\n"] {
            assert!(parse_outputs(text).unwrap_err().to_string().contains("NAME<<END"), "{text}");
        }
    }
}
