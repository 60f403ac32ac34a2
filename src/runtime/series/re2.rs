//! Translates regular expressions from Go's RE2 syntax, which PromQL has, to that of `regex`.
//!
//! In RE2, a brace that begins no count is a literal, classes have no nesting and no operators, `\d`,
//! `\s`, `\w` and `\b` know only ASCII, and there are `\Q…\E` and octal escapes. All else is copied,
//! and checked when it is compiled.

use regex_syntax::ast::ClassAsciiKind;
use regex_syntax::escape_into;

use crate::limits::SERIES_PATTERN_BYTES_MAX;
use crate::pattern::LabelPatternError;

/// A translation is at most this many times as long as its source.
pub const GROWTH: usize = 7;

/// The same expression in the syntax of `regex`.
///
/// # Errors
/// It is too long, or has an invalid escape or class.
pub fn translate(pattern: &str) -> Result<String, LabelPatternError> {
    if pattern.len() > SERIES_PATTERN_BYTES_MAX {
        return Err(LabelPatternError::TooLong);
    }
    let mut translator = Re2Translator { rest: pattern, out: String::new() };
    translator
        .expression()
        .ok_or_else(|| LabelPatternError::InvalidEscape { pattern: pattern.to_owned() })?;
    Ok(translator.out)
}

struct Re2Translator<'a> {
    rest: &'a str,
    out: String,
}

impl Re2Translator<'_> {
    fn take(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn copy_through(&mut self, end: &str) -> Option<()> {
        let (text, rest) = self.rest.split_once(end)?;
        self.out.extend([text, end]);
        self.rest = rest;
        Some(())
    }

    fn literal(&mut self, c: char) {
        escape_into(c.encode_utf8(&mut [0; 4]), &mut self.out);
    }

    fn expression(&mut self) -> Option<()> {
        while let Some(c) = self.take() {
            match c {
                '\\' if self.skip("Q") => {
                    let (text, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                    escape_into(text, &mut self.out);
                    self.rest = rest;
                }
                '\\' => {
                    self.escape(false)?;
                }
                '[' => self.class()?,
                '{' if !is_count(self.rest) => self.literal(c),
                _ => self.out.push(c),
            }
        }
        Some(())
    }

    /// What follows a backslash; returns whether it is a single character.
    fn escape(&mut self, in_class: bool) -> Option<bool> {
        let c = self.take()?;
        match c {
            'd' | 'D' | 's' | 'S' | 'w' | 'W' => {
                let members = match c {
                    'd' | 'D' => "0-9",
                    's' | 'S' => r"\t\n\f\r ",
                    _ => "0-9A-Za-z_",
                };
                self.out.extend(match (c.is_ascii_uppercase(), in_class) {
                    (true, _) => ["[^", members, "]"],
                    (false, false) => ["[", members, "]"],
                    (false, true) => ["", members, ""],
                });
                return Some(false);
            }
            'p' | 'P' => {
                let has_braces = self.skip("{");
                let is_negated = (c == 'P') != self.skip("^");
                self.out.push_str(if is_negated { r"\P{" } else { r"\p{" });
                if has_braces {
                    self.copy_through("}")?;
                } else {
                    let name = self.take()?;
                    self.out.extend([name, '}']);
                }
                return Some(false);
            }
            'b' if !in_class => self.out.push_str(r"(?-u:\b)"),
            'B' if !in_class => self.out.push_str(r"(?-u:\B)"),
            '0'..='7' => {
                let more = self.rest.chars().take(2).take_while(|digit| digit.is_digit(8)).count();
                // That would be a backreference.
                if more == 0 && c != '0' {
                    return None;
                }
                let mut code = c.to_digit(8)?;
                for _ in 0..more {
                    code = code * 8 + self.take()?.to_digit(8)?;
                }
                self.literal(char::from_u32(code)?);
            }
            'x' => {
                let (digits, rest) = if self.skip("{") {
                    self.rest.split_once('}')?
                } else {
                    self.rest.split_at_checked(2)?
                };
                self.out.extend([r"\x{", digits, "}"]);
                self.rest = rest;
            }
            _ if c.is_alphanumeric() => self.out.extend(['\\', c]),
            _ => self.literal(c),
        }
        Some(true)
    }

    /// What follows `[`. The first member may be `]`.
    fn class(&mut self) -> Option<()> {
        let opening = if self.skip("^") { "[^" } else { "[" };
        self.out.push_str(opening);
        loop {
            if let Some((name, _)) =
                self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]"))
            {
                ClassAsciiKind::from_name(name.strip_prefix('^').unwrap_or(name))?;
                self.copy_through(":]")?;
            } else if self.member()? && !self.rest.starts_with("-]") && self.skip("-") {
                self.out.push('-');
                self.member().filter(|is_single| *is_single)?;
            }
            if self.skip("]") {
                self.out.push(']');
                return Some(());
            }
        }
    }

    /// A member of a class; returns whether it is a single character.
    fn member(&mut self) -> Option<bool> {
        match self.take()? {
            '\\' => self.escape(true),
            c => {
                self.literal(c);
                Some(true)
            }
        }
    }
}

/// Whether the text after a brace begins with `N}`, `N,}` or `N,M}`.
fn is_count(text: &str) -> bool {
    let is_number = |text: &str| {
        text == "0"
            || (text.starts_with(|c: char| c != '0')
                && text.bytes().all(|byte| byte.is_ascii_digit()))
    };
    text.split_once('}').is_some_and(|(count, _)| {
        let (min, max) = count.split_once(',').unwrap_or((count, ""));
        is_number(min) && (max.is_empty() || is_number(max))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QueryBudget;
    use crate::pattern::LabelPattern;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, matching, other) in [
            (r"/api/{id}", "/api/{id}", "/api/1"),
            (r"a{2}b{1,}c{0,1}", "aab", "ab"),
            (r"a{,2}{01}{1, 2}{", "a{,2}{01}{1, 2}{", "a"),
            (r"[\w-.]+", "a-b.c", "ä"),
            (r"\Qa.b\E+\Q[", "a.bb[", "axb["),
            (r"[]a[]+", "][a", "b"),
            (r"[^]a-]", "b", "-"),
            (r"[a&&b~~]+", "a&~", "c"),
            (r"[+--]", ",", "."),
            (r"[[:alpha:]-z]+", "A-", "1"),
            (r"[\x41-\x{43}-E]+", "B-E", "D"),
            (r"\<\101\_\>", "<A_>", "A_"),
            (r"\p{^Greek}[\pL-]", "aβ", "αβ"),
            (r"\d\s[\D]\W", "1 ٣ä", "٣ ٣ä"),
            (r"a\b.\B", "aä", "ab"),
            (r"(?i)(?P<n>a)", "A", "b"),
        ] {
            let compiled = LabelPattern::new(&translate(pattern).unwrap()).unwrap();
            let matches = |value: &str| compiled.is_match(value, &QueryBudget::default()).unwrap();
            assert!(matches(matching) && !matches(other), "{pattern}");
        }
        for pattern in [r"a\", "[a", "[]", r"(a)\1", r"[+-\d]", "[[:no:]]", r"\x4", r"\p{L"] {
            assert!(translate(pattern).is_err(), "{pattern}");
        }
        let longest = r"\W".repeat(SERIES_PATTERN_BYTES_MAX / 2);
        assert!(translate(&longest).unwrap().len() <= GROWTH * longest.len());
        assert!(translate(&(longest + "a")).is_err());
    }
}
