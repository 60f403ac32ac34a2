//! Recognizes the texts of `rustic_core`, whose errors, warnings and panics show their causes only
//! as text. No other code reads those texts.

/// Whether an error says that data can't be decrypted.
pub(crate) fn is_decryption_error(error: &str) -> bool {
    error.contains("cryptographic")
}

/// Whether a panic says that data can't be decrypted.
pub(crate) fn is_decryption_panic(panic: &str) -> bool {
    panic.contains("Cryptography")
}

/// Whether a warning says that a label of the host, such as SELinux', stays on a restored file.
pub(crate) fn is_kept_label_warning(warning: &str) -> bool {
    warning.starts_with("error removing xattr security.")
}

/// The cause of an error on one line, without the library's details.
pub(crate) fn error_summary(error: &str) -> String {
    let cause = error.split(" (kind: ").next().unwrap_or_default();
    Vec::from_iter(cause.trim_start_matches("Error: ").split_whitespace()).join(" ")
}

/// The cause of a warning.
pub(crate) fn warning_summary(warning: &str) -> &str {
    warning.trim_start_matches("ignoring error: ")
}
