//! Exit codes and errors of commands.

use std::fmt;

/// An exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Exit(pub(super) u8);

impl Exit {
    pub(super) const DONE: Self = Self(0);
    pub(super) const FAILED: Self = Self(1);
    pub(super) const USAGE: Self = Self(2);
    pub(super) const NOT_FOUND: Self = Self(3);
    pub(super) const REFUSED: Self = Self(4);
    /// 128 + SIGINT, as shells report it.
    pub(super) const INTERRUPTED: Self = Self(130);
}

/// The result of a command.
pub(super) type Outcome = Result<Exit, Failure>;

/// An error: message, details, hint and exit code.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) exit: Exit,
    /// The error message, without the hint.
    pub(super) message: String,
    /// Formatted lines below the message.
    pub(super) details: String,
    /// What to try, printed after `try:`; may be empty.
    pub(super) hint: String,
    /// The code of the reason for which the cluster has refused.
    pub(super) reason_code: Option<Box<str>>,
    /// Whether a retry may succeed.
    pub(super) retryable: bool,
    /// Whether a server has answered `no_leader`.
    pub(super) has_no_leader: bool,
    /// Whether a server has answered that the caller lacks a permission.
    pub(super) is_denied: bool,
}

impl Failure {
    pub(super) fn new(exit: Exit, what: impl Into<String>) -> Self {
        Self {
            exit,
            message: what.into(),
            details: String::new(),
            hint: String::new(),
            reason_code: None,
            retryable: false,
            has_no_leader: false,
            is_denied: false,
        }
    }

    pub(super) fn failed(what: impl Into<String>) -> Self {
        Self::new(Exit::FAILED, what)
    }

    pub(super) fn usage(what: impl Into<String>) -> Self {
        Self::new(Exit::USAGE, what)
    }

    pub(super) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    pub(super) fn details(mut self, details: impl Into<String>) -> Self {
        self.details = details.into();
        self
    }

    /// Adds the names of the items that were changed before the error; they stay changed.
    pub(super) fn after(mut self, done: impl IntoIterator<Item = String>) -> Self {
        let done: Vec<String> = done.into_iter().collect();
        if !done.is_empty() {
            self.message = format!("{}; already changed: {}", self.message, done.join(", "));
        }
        self
    }

    pub(super) fn retryable(mut self) -> Self {
        self.retryable = true;
        self
    }
}

/// The command of this process with more flags, for a hint that works as printed.
pub(super) fn command_with(flags: &[String]) -> String {
    let given = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let mut words = Vec::from_iter(given);
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.splice(end..end, flags.iter().cloned());
    format!("orch {}", Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" "))
}

/// A word in quotes, if a shell needs them.
pub(super) fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=.:/".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::failed(format!("{error:#}"))
    }
}

impl From<std::io::Error> for Failure {
    /// For errors of stdout: a closed pipe is not reported.
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            return Self::new(Exit::DONE, "");
        }
        Self::failed(format!("can't write the output: {error}"))
    }
}
