//! Fields of log lines: programs write them as JSON or as logfmt (`level=error msg="no answer"`).

use serde_json::Value;

/// Names that programs give the level of a line.
const LEVELS: [&str; 5] = ["level", "lvl", "severity", "loglevel", "log.level"];

/// Whether a line has a field with this value, ignoring case. `level` also matches its common
/// aliases, and in JSON `a.b` is `b` inside `a`.
pub fn field_matches(line: &[u8], name: &str, value: &str) -> bool {
    let is_level = name.eq_ignore_ascii_case("level");
    let names: &[&str] = if is_level { &LEVELS } else { &[name] };
    let text = String::from_utf8_lossy(line);
    let text = text.trim();
    if text.starts_with('{') {
        let Ok(object) = serde_json::from_str::<Value>(text) else { return false };
        return names
            .iter()
            .any(|name| json(&object, name).is_some_and(|found| value_matches(found, value)));
    }
    pairs(text).any(|(found, text)| {
        names.iter().any(|name| found.eq_ignore_ascii_case(name))
            && text.eq_ignore_ascii_case(value)
    })
}

fn value_matches(found: &Value, value: &str) -> bool {
    match found {
        Value::String(text) => text.eq_ignore_ascii_case(value),
        Value::Number(number) => number.to_string() == value,
        Value::Bool(is) => value.parse() == Ok(*is),
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

/// The value of a field, which may have dots in its name or be inside another.
fn json<'v>(object: &'v Value, name: &str) -> Option<&'v Value> {
    let map = object.as_object()?;
    let own = map.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
    if let Some((_, value)) = own {
        return Some(value);
    }
    let (first, rest) = name.split_once('.')?;
    json(map.iter().find(|(key, _)| key.eq_ignore_ascii_case(first))?.1, rest)
}

/// The pairs `NAME=VALUE` and `NAME="VALUE"` of a line; other words are skipped.
fn pairs(text: &str) -> impl Iterator<Item = (&str, String)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        loop {
            rest = rest.trim_start();
            let end = rest.find(|c: char| c == '=' || c.is_whitespace())?;
            let (name, after) = rest.split_at(end);
            let Some(value) = after.strip_prefix('=') else {
                rest = after;
                continue;
            };
            let Some(quoted) = value.strip_prefix('"') else {
                let end = value.find(char::is_whitespace).unwrap_or(value.len());
                let (value, after) = value.split_at(end);
                rest = after;
                return Some((name, value.to_owned()));
            };
            let mut text = String::new();
            let mut chars = quoted.char_indices();
            rest = "";
            while let Some((at, c)) = chars.next() {
                match c {
                    '"' => {
                        rest = &quoted[at + 1..];
                        break;
                    }
                    '\\' => text.extend(chars.next().map(|(_, c)| c)),
                    c => text.push(c),
                }
            }
            return Some((name, text));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_in_both_forms() {
        let has = |line: &str, name: &str, value: &str| field_matches(line.as_bytes(), name, value);
        let json = r#"{"severity":"ERROR","http":{"status":500},"a.b":true,"text":"x level=info"}"#;
        assert!(has(json, "level", "error") && has(json, "http.status", "500"));
        assert!(has(json, "a.b", "true") && !has(json, "level", "info") && !has(json, "http", "x"));
        let logfmt = r#"ts=1 lvl=warn msg="no \"answer\" yet" code=7 done"#;
        assert!(has(logfmt, "level", "warn") && has(logfmt, "msg", "no \"answer\" yet"));
        assert!(has(logfmt, "code", "7") && !has(logfmt, "done", "") && !has(logfmt, "co", "7"));
        for odd in ["", "{", "=", "a=\"", "a=\"\\", "plain text", "{\"a\":1} x"] {
            assert!(!has(odd, "a", "1"), "{odd}");
        }
    }
}
