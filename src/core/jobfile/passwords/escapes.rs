//! The forms that a password has in an output that quotes it.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde_json::Value;

use super::Passwords;

impl Passwords {
    /// These passwords with their escaped forms, if the text can have an escape.
    pub(super) fn with_escaped_forms(&self, text: &str) -> Cow<'_, Self> {
        let mut all = Cow::Borrowed(self);
        if !text.contains(['\\', '%', '+', '\'']) {
            return all;
        }
        for value in self.values.iter().filter(|one| one.bytes().any(is_special)) {
            let forms = escaped_forms(value);
            if self.is_common(value) {
                all.to_mut().names.extend(forms.iter().filter(|one| *one != value).cloned());
            }
            all.to_mut().values.extend(forms);
        }
        all
    }
}

fn is_special(byte: u8) -> bool {
    !byte.is_ascii_alphanumeric() && !b"-_.".contains(&byte)
}

fn escaped_forms(value: &str) -> BTreeSet<String> {
    let json = without_quotes(&Value::from(value).to_string());
    let debug = without_quotes(&format!("{value:?}"));
    let mut forms = BTreeSet::from([
        // An error that quotes another.
        without_quotes(&format!("{debug:?}")),
        // Go's %q, and the JSON of Go and of Python.
        escape(value, |letter| match letter {
            '\x07' => Some("\\a".to_owned()),
            '\x08' => Some("\\b".to_owned()),
            '\x0b' => Some("\\v".to_owned()),
            '\x0c' => Some("\\f".to_owned()),
            '"' | '\\' | '\n' | '\r' | '\t' => Some(letter.escape_default().to_string()),
            _ => letter.is_ascii_control().then(|| format!("\\x{:02x}", u32::from(letter))),
        }),
        escape(&json, |letter| "<>&".contains(letter).then(|| utf16_escape(letter))),
        escape(&json, |letter| (!letter.is_ascii()).then(|| utf16_escape(letter))),
        // Shells, within single quotes.
        value.replace('\'', r"'\''"),
        value.replace('\'', r#"'"'"'"#),
        json,
        debug,
    ]);
    // Within double quotes of a shell, single quotes of Python, and without quotes.
    for special in ["\"\\$`", "'\\", " !\"$&'()*,;<>?[\\]^`{|}"] {
        let escaped = |letter: char| special.contains(letter).then(|| format!("\\{letter}"));
        forms.insert(escape(value, escaped));
    }
    // Encoders of URLs differ in what they keep.
    for kept in ["", "~", "~/", "~!'()*", "~$&+,;="] {
        let encoded = percent_encode(value, kept);
        forms.extend([encoded.replace("%20", "+"), encoded]);
    }
    forms
}

fn without_quotes(quoted: &str) -> String {
    quoted[1..quoted.len() - 1].to_owned()
}

fn escape(value: &str, escaped: impl Fn(char) -> Option<String>) -> String {
    value.chars().map(|letter| escaped(letter).unwrap_or_else(|| letter.to_string())).collect()
}

fn utf16_escape(letter: char) -> String {
    let mut units = [0; 2];
    Vec::from_iter(letter.encode_utf16(&mut units).iter().map(|unit| format!("\\u{unit:04x}")))
        .concat()
}

fn percent_encode(value: &str, kept: &str) -> String {
    let mut encoded = String::new();
    for byte in value.bytes() {
        if is_special(byte) && !kept.as_bytes().contains(&byte) {
            encoded += &format!("%{byte:02X}");
        } else {
            encoded.push(char::from(byte));
        }
    }
    encoded
}
