//! Label selectors: `tier == web, zone in (a, b), canary`.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::limits::MARATHON_SELECTOR_BYTES_MAX;

/// Conditions on labels, which all have to hold. Each requires that its label exists.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LabelSelector(Vec<LabelCondition>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct LabelCondition {
    label: String,
    /// Whether the label has to have one of the values, or none of them.
    among: bool,
    values: Vec<String>,
}

impl LabelSelector {
    /// Whether the labels meet all conditions.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let holds = |one: &LabelCondition| {
            labels.get(&one.label).is_some_and(|value| one.values.contains(value) == one.among)
        };
        self.0.iter().all(holds)
    }
}

/// The input of a selector that is not parsed yet.
struct SelectorParser<'t>(&'t str);

impl SelectorParser<'_> {
    fn take(&mut self, sign: &str) -> bool {
        let rest = self.0.trim_start().strip_prefix(sign);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn expected(&self, what: &str) -> String {
        format!("Can not parse label selector: expected {what} at {:?}", self.0.trim_start())
    }

    /// Letters, digits and `-_.`; a backslash allows any other character.
    fn term(&mut self) -> Result<String, String> {
        let mut term = String::new();
        let mut chars = self.0.trim_start().chars();
        loop {
            let rest = chars.as_str();
            match chars.next() {
                Some('\\') if !chars.as_str().is_empty() => term.extend(chars.next()),
                Some(plain) if plain.is_ascii_alphanumeric() || "-_.".contains(plain) => {
                    term.push(plain)
                }
                _ if term.is_empty() => return Err(self.expected("a label or a value")),
                _ => {
                    self.0 = rest;
                    return Ok(term);
                }
            }
        }
    }

    fn set(&mut self) -> Result<Vec<String>, String> {
        if !self.take("(") {
            return Err(self.expected("("));
        }
        let mut values = Vec::new();
        while !self.take(")") {
            if !values.is_empty() && !self.take(",") {
                return Err(self.expected(", or )"));
            }
            values.push(self.term()?);
        }
        Ok(values)
    }

    fn condition(&mut self) -> Result<LabelCondition, String> {
        let label = self.term()?;
        let (among, values) =
            match ["==", "!=", "in", "notin"].into_iter().find(|sign| self.take(sign)) {
                Some(sign @ ("==" | "!=")) => (sign == "==", vec![self.term()?]),
                Some(sign) => (sign == "in", self.set()?),
                None => (false, Vec::new()),
            };
        Ok(LabelCondition { label, among, values })
    }
}

impl FromStr for LabelSelector {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > MARATHON_SELECTOR_BYTES_MAX {
            return Err(format!(
                "a label selector has at most {MARATHON_SELECTOR_BYTES_MAX} bytes"
            ));
        }
        let mut rest = SelectorParser(text);
        let mut all = Vec::new();
        while !rest.0.trim().is_empty() {
            if !all.is_empty() && !rest.take(",") {
                return Err(rest.expected("==, !=, in, notin or a comma"));
            }
            all.push(rest.condition()?);
        }
        Ok(Self(all))
    }
}
