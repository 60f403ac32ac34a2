//! Derives valid names of jobs, tasks and ports from Marathon's IDs and names.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::NAME_CHARS_MAX;
use crate::model::name::JobName;

/// Length of the hash appended to a shortened name.
const HASH_CHARS: usize = 8;

/// Converts an id such as `/shop/web/db` to a job name such as `shop-web-db`, and returns whether
/// other characters had to change. Different ids may result in the same name. None if no valid
/// characters are left.
pub fn job_name(id: &str) -> Option<(JobName, bool)> {
    let plain = id.trim_matches('/').replace('/', "-");
    let name = name(&plain)?;
    let changed = name != plain;
    name.parse().ok().map(|name| (name, changed))
}

/// Converts a text to a name: lower case, with dashes for invalid characters. A long name is cut
/// and gets a hash of the full text.
pub(super) fn name(text: &str) -> Option<String> {
    let mut name: String = text
        .chars()
        .map(|c| c.to_ascii_lowercase())
        .map(|c| if c.is_ascii_lowercase() || c.is_ascii_digit() { c } else { '-' })
        .collect();
    if name.len() > NAME_CHARS_MAX {
        name = with_hash(&name, text);
    }
    let name = name.trim_matches('-');
    (!name.is_empty()).then(|| name.to_owned())
}

/// A name in ASCII with a hash of `text`, cut so that both fit.
pub(super) fn with_hash(name: &str, text: &str) -> String {
    let stem = &name[..name.len().min(NAME_CHARS_MAX - HASH_CHARS - 1)];
    format!("{}-{}", stem.trim_end_matches('-'), short_hash(text))
}

/// FNV-1a, a short hash that is the same on every run.
fn short_hash(text: &str) -> String {
    let hash = text
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{hash:08x}")
}

/// Hands out unique names.
#[derive(Debug, Default)]
pub(super) struct UniqueNames {
    taken: BTreeSet<String>,
    /// The last number that was tried, by the first numbered name.
    numbers: BTreeMap<String, u32>,
}

impl UniqueNames {
    /// A unique name derived from `text`, or from `otherwise` if `text` has no valid characters.
    pub(super) fn allocate(&mut self, text: &str, otherwise: &str) -> String {
        let wanted = name(text).unwrap_or_else(|| otherwise.to_owned());
        let numbered = |number: u32| {
            let suffix = format!("-{number}");
            let stem: String = wanted.chars().take(NAME_CHARS_MAX - suffix.len()).collect();
            format!("{}{suffix}", stem.trim_end_matches('-'))
        };
        let number = self.numbers.entry(numbered(2)).or_insert(1);
        let mut name = wanted.clone();
        while !self.taken.insert(name.clone()) {
            *number += 1;
            name = numbered(*number);
        }
        name
    }
}

/// Converts a text to a part of an environment variable's name, as Marathon does.
pub(super) fn variable(text: &str) -> String {
    let upper = text.to_uppercase();
    upper
        .chars()
        .map(|c| if c.is_ascii_uppercase() || c.is_ascii_digit() { c } else { '_' })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_become_names() {
        let named = |id: &str| job_name(id).map(|(name, changed)| (name.to_string(), changed));
        assert_eq!(named("/shop/web/db"), Some(("shop-web-db".into(), false)));
        assert_eq!(named("/shop.v2/Web"), Some(("shop-v2-web".into(), true)));
        assert_eq!(named("/"), None);
        assert_eq!(named("/-.-"), None);
        let (long, changed) = named(&format!("/{}", "a/".repeat(60))).unwrap();
        assert!(changed && long.len() <= NAME_CHARS_MAX, "{long}");
        assert_ne!(named(&"x".repeat(80)), named(&"x".repeat(81)));
    }

    #[test]
    fn a_name_is_given_once() {
        let mut names = UniqueNames::default();
        let given: Vec<_> = (0..3).map(|_| names.allocate("http", "port0")).collect();
        assert_eq!(given, ["http", "http-2", "http-3"]);
        assert_eq!(names.allocate("__", "port0"), "port0");
        let long = "y".repeat(NAME_CHARS_MAX);
        assert_eq!(names.allocate(&long, "x"), long);
        assert_eq!(names.allocate(&long, "x").len(), NAME_CHARS_MAX);
    }

    #[test]
    fn the_search_for_a_free_name_continues_where_it_ended() {
        let mut names = UniqueNames::default();
        let given = ["http-3", "http", "HTTP", "http"].map(|text| names.allocate(text, "x"));
        assert_eq!(given, ["http-3", "http", "http-2", "http-4"]);
        // A search from the beginning would find this one.
        names.taken.remove("http-2");
        assert_eq!(names.allocate("http", "x"), "http-5");
    }
}
