//! The labels of a series.

use std::borrow::Borrow;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The name of the label that holds a series' name.
pub(crate) const NAME: &str = "__name__";
/// Separates the parts.
const SEPARATOR: char = '\0';

/// The name and the labels of a series, as `NAME\0LABEL\0VALUE\0…` in the order of the labels: so they
/// take one allocation, and their order is that of the texts, by name first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Labels(Box<str>);

impl Default for Labels {
    fn default() -> Self {
        Self::new("", [])
    }
}

impl Borrow<str> for Labels {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Labels {
    /// Labels without a value are left out; of several with the same name, the first counts.
    pub fn new<'a>(name: &str, labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut labels: Vec<_> = labels.into_iter().collect();
        let mut text = String::new();
        write(&mut text, name, &mut labels);
        Self(text.into())
    }

    /// From a text that [`write`] has written.
    pub(crate) fn from_text(text: &str) -> Self {
        Self(text.into())
    }

    /// Whether a text from outside has all its parts.
    pub(crate) fn is_well_formed(&self) -> bool {
        self.0.ends_with(SEPARATOR) && self.0.matches(SEPARATOR).count() % 2 == 1
    }

    /// Bytes of its text.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// The name of the series; empty if it has none.
    pub fn name(&self) -> &str {
        self.0.split(SEPARATOR).next().unwrap_or_default()
    }

    /// The value of a label; empty if there is none.
    pub fn get(&self, label: &str) -> &str {
        if label == NAME {
            return self.name();
        }
        self.iter().find(|(name, _)| *name == label).map(|(_, value)| value).unwrap_or_default()
    }

    /// The labels without the name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut parts = self.0.split_terminator(SEPARATOR).skip(1);
        std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
    }

    /// The name, if there is one, as the label `__name__`, then the others.
    pub fn with_name(&self) -> impl Iterator<Item = (&str, &str)> {
        let name = Some((NAME, self.name())).filter(|(_, name)| !name.is_empty());
        name.into_iter().chain(self.iter())
    }

    /// Without the name.
    pub(crate) fn nameless(&self) -> Self {
        let rest = self.0.find(SEPARATOR).unwrap_or_default();
        Self(self.0[rest..].into())
    }

    /// Only the labels in `keep`, which may include the name.
    pub(crate) fn only(&self, keep: &[String]) -> Self {
        self.filtered(|label| keep.iter().any(|kept| kept == label))
    }

    /// All labels but those in `drop`, which may include the name.
    pub(crate) fn without(&self, drop: &[String]) -> Self {
        self.filtered(|label| drop.iter().all(|dropped| dropped != label))
    }

    fn filtered(&self, keep: impl Fn(&str) -> bool) -> Self {
        let name = if keep(NAME) { self.name() } else { "" };
        Self::new(name, self.iter().filter(|(label, _)| keep(label)))
    }

    /// With another value of one label; without it, if that is empty.
    pub(crate) fn with(&self, label: &str, value: &str) -> Self {
        if label == NAME {
            return Self::new(value, self.iter());
        }
        let others = self.iter().filter(|(other, _)| *other != label);
        Self::new(self.name(), others.chain([(label, value)]))
    }
}

/// Appends the text of labels, sorting them. NUL characters in them are replaced.
pub(crate) fn write(text: &mut String, name: &str, labels: &mut Vec<(&str, &str)>) {
    // Stable, so that the first of several stays the first.
    labels.retain(|(label, value)| !label.is_empty() && !value.is_empty());
    labels.sort_by_key(|(label, _)| *label);
    labels.dedup_by_key(|(label, _)| *label);
    let mut put = |part: &str| {
        if part.contains(SEPARATOR) {
            text.push_str(&part.replace(SEPARATOR, "\u{fffd}"));
        } else {
            text.push_str(part);
        }
        text.push(SEPARATOR);
    };
    put(name);
    for (label, value) in labels {
        put(label);
        put(value);
    }
}

impl fmt::Display for Labels {
    /// As Prometheus writes them: `name{label="value"}`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels: Vec<_> =
            self.iter().map(|(label, value)| format!("{label}={value:?}")).collect();
        if labels.is_empty() && !self.name().is_empty() {
            f.write_str(self.name())
        } else {
            write!(f, "{}{{{}}}", self.name(), labels.join(", "))
        }
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_sorted_and_come_back() {
        let labels = Labels::new("up", [("b", "2"), ("a", "1"), ("none", ""), ("b", "3")]);
        assert_eq!(labels.to_string(), "up{a=\"1\", b=\"2\"}");
        assert_eq!((labels.get("a"), labels.get("c"), labels.get(NAME)), ("1", "", "up"));
        assert_eq!(labels.nameless().to_string(), "{a=\"1\", b=\"2\"}");
        assert_eq!(labels.without(&["a".to_owned()]).to_string(), "up{b=\"2\"}");
        assert_eq!(labels.only(&["a".to_owned()]).to_string(), "{a=\"1\"}");
        assert_eq!(labels.with("a", "").with("c", "4").to_string(), "up{b=\"2\", c=\"4\"}");
        assert_eq!(Labels::new("up", []).to_string(), "up");
        assert_eq!(Labels::default().to_string(), "{}");
        // A name's series are neighbours.
        assert!(Labels::new("a", [("z", "1")]) < Labels::new("a_b", []));
    }
}
