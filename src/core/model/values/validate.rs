//! Validation of paths, volume names and image references.

use crate::limits::{IMAGE_BYTES_MAX, JOB_PATH_BYTES_MAX};

/// The problem of a path; none if it is valid.
pub fn path_problem(path: &str) -> Option<String> {
    if !path.starts_with('/') {
        return Some(format!("{path:?} is not an absolute path; start it with /"));
    }
    if path.split('/').any(|part| part == ".." || part == ".") {
        return Some(format!("{path:?} contains . or ..; use the path without them"));
    }
    if path.chars().any(char::is_control) {
        return Some(format!("{path:?} contains a control character; remove it"));
    }
    (path.len() > JOB_PATH_BYTES_MAX)
        .then(|| format!("is too long for a path; the maximum is {JOB_PATH_BYTES_MAX} bytes"))
}

/// Whether Docker accepts a text as a volume name.
pub fn is_volume_name(text: &str) -> bool {
    text.len() <= 255
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b))
}

/// Why a text is not a valid image reference, if so; by the grammar of the distribution project.
pub fn image_problem(text: &str) -> Option<String> {
    let wrong = |why: &str| Some(format!("{text:?} is not a valid image reference: {why}"));
    if text.len() > IMAGE_BYTES_MAX {
        return Some(format!(
            "is too long for an image reference; the maximum is {IMAGE_BYTES_MAX} bytes"
        ));
    }
    let (rest, digest) = match text.split_once('@') {
        Some((rest, digest)) => (rest, Some(digest)),
        None => (text, None),
    };
    if let Some(digest) = digest {
        let hex = digest.split_once(':').map(|(_, hex)| hex);
        if !hex.is_some_and(|hex| hex.len() >= 32 && hex.bytes().all(|b| b.is_ascii_hexdigit())) {
            return wrong("the digest after @ must be ALGORITHM:HEX, for example sha256:…");
        }
    }
    let slash = rest.rfind('/').map_or(0, |i| i + 1);
    let (repository, tag) = match rest.get(slash..).and_then(|last| last.find(':')) {
        Some(colon) => (&rest[..slash + colon], Some(&rest[slash + colon + 1..])),
        None => (rest, None),
    };
    if let Some(tag) = tag {
        let good = !tag.is_empty()
            && tag.len() <= 128
            && !tag.starts_with(['.', '-'])
            && tag.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
        if !good {
            return wrong(
                "the tag after : must be 1 to 128 letters, digits, _, . or -, and can't start \
                 with . or -",
            );
        }
    }
    let mut parts = repository.split('/').peekable();
    let host = parts.peek().copied().filter(|first| {
        repository.contains('/') && (first.contains(['.', ':']) || *first == "localhost")
    });
    if let Some(host) = host {
        parts.next();
        if !host.bytes().all(|b| b.is_ascii_alphanumeric() || b".:-[]".contains(&b)) {
            return wrong("the registry before the first / is not a valid host name");
        }
    }
    for part in parts {
        if part.bytes().any(|b| b.is_ascii_uppercase()) {
            return wrong("the name must be lower case");
        }
        let alphanumeric = |c: char| c.is_ascii_alphanumeric();
        let good = part.starts_with(alphanumeric)
            && part.ends_with(alphanumeric)
            && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
        if !good {
            return wrong("use name:tag or registry/name:tag");
        }
    }
    None
}

/// Whether a shell script has a `|` that is not part of `||`. Quotes are not read: they may hold a
/// command too.
pub fn may_have_pipe(script: &str) -> bool {
    script.split("||").any(|part| part.contains('|'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_references_follow_the_grammar() {
        for good in [
            "nginx",
            "nginx:1.27",
            "library/nginx",
            "localhost:5000/a/b:c",
            "registry.example.com/team/app_x@sha256:0123456789abcdef0123456789abcdef",
        ] {
            assert_eq!(image_problem(good), None, "{good}");
        }
        for bad in ["", "Nginx", "nginx:", "a b", "-x", "a//b", "a:b:c", "a@sha256", "/a", "a/"] {
            assert!(image_problem(bad).is_some(), "{bad}");
        }
    }
}
