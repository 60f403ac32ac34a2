//! Finds the passwords that only their context reveals: the options of some programs, logins,
//! `Authorization` headers, JSON, and the data source names of Go.

use std::ops::Range;

use super::{is_name_character, is_password, is_reference, word_at};

/// Last words in the names of variables whose values only look like `USER:PASSWORD`.
const NOT_LOGINS: [&str; 9] =
    ["DIR", "ENDPOINT", "FILE", "IMAGE", "PATH", "SCOPE", "SCOPES", "URI", "URL"];

/// Reads the words of a command line in their order.
#[derive(Default)]
pub(super) struct CommandScanner {
    /// The previous word.
    pub(super) before: String,
    // A host can have the name of another program, so several of these can be set.
    has_mysql: bool,
    has_redis: bool,
    has_curl: bool,
}

impl CommandScanner {
    /// Reads the next word, and returns where a password begins that ends with it.
    pub(super) fn next_word(&mut self, word: &str) -> Option<usize> {
        let start = self.password_start(word);
        if matches!(word, "&&" | "||" | "|") {
            *self = Self::default();
        }
        let first = word.split(' ').next().unwrap_or_default();
        let program = first.rsplit(|letter| !is_name_character(letter)).next().unwrap_or_default();
        self.has_mysql |= program.starts_with("mysql") || program.starts_with("mariadb");
        self.has_redis |= matches!(program, "redis-cli" | "valkey-cli");
        self.has_curl |= program == "curl";
        word.clone_into(&mut self.before);
        start.filter(|start| *start < word.len() && !is_reference(&word[*start..]))
    }

    fn password_start(&self, word: &str) -> Option<usize> {
        let before = self.before.as_str();
        let is_short_user =
            before.starts_with('-') && !before.starts_with("--") && before.ends_with('u');
        let is_user = is_short_user
            || before == "--user"
            || word.starts_with("-u")
            || word.starts_with("--user=");
        if self.has_redis && before == "-a" {
            Some(0)
        } else if self.has_mysql && word.starts_with("-p") {
            Some(2)
        } else if self.has_curl && is_user {
            Some(word.find(':')? + 1)
        } else if word.contains(char::is_whitespace) {
            // A line for a shell, whose words are read on their own.
            None
        } else {
            let (name, value) = word.split_once('=')?;
            Some(name.len() + 1 + login_password_start(name, value)?)
        }
    }
}

/// Where the password begins in a variable like `NEO4J_AUTH=USER/PASSWORD` or `LOGIN=USER:PASSWORD`.
pub(super) fn login_password_start(name: &str, value: &str) -> Option<usize> {
    let name = name.to_ascii_uppercase();
    let is_login = |word: &str| word.ends_with("AUTH") || word.ends_with("LOGIN");
    let mut words = name.rsplit(|letter: char| !letter.is_ascii_alphabetic());
    let last = words.next()?;
    if !is_login(last) && (NOT_LOGINS.contains(&last) || !words.any(is_login)) {
        return None;
    }
    let (user, password) = value.split_once([':', '/'])?;
    let is_address = value.contains("://") || (!is_login(last) && password.parse::<u16>().is_ok());
    let is_user = !user.is_empty() && !user.contains([' ', '{']);
    (is_user && !is_address && !password.is_empty() && !is_reference(password))
        .then_some(user.len() + 1)
}

/// The passwords of all these patterns in a text.
pub(super) fn find(text: &str) -> Vec<Range<usize>> {
    let mut found = [in_words(text), in_headers(text), in_json(text)].concat();
    found.retain(|range| !range.is_empty() && !is_reference(&text[range.clone()]));
    found
}

fn in_words(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut scanner = CommandScanner::default();
    let mut end = 0;
    for token in text.split_inclusive(char::is_whitespace) {
        let at = end;
        end += token.len();
        if matches!(token.trim_end(), "" | "\\") {
            continue;
        }
        found.extend(in_go_dsn(token).map(|range| at + range.start..at + range.end));
        let word = word_at(text, at);
        if let Some(offset) = scanner.next_word(&text[word.clone()]) {
            let start = word.start + offset;
            let is_quoted = text[start..].starts_with(['"', '\'']);
            found.push(if is_quoted { word_at(text, start) } else { start..word.end });
        }
    }
    found
}

/// The password in `USER:PASSWORD@tcp(HOST)/DATABASE`.
fn in_go_dsn(word: &str) -> Option<Range<usize>> {
    let end = word.rfind("@tcp(").or_else(|| word.rfind("@unix("))?;
    let user = word[..end].find("://").map_or(0, |at| at + "://".len());
    Some(user + word[user..end].find(':')? + 1..end)
}

/// The credentials in `Authorization: SCHEME CREDENTIALS`, and in a text that begins with `Bearer`.
fn in_headers(text: &str) -> Vec<Range<usize>> {
    let lower = text.to_ascii_lowercase();
    let mut found = Vec::new();
    for scheme in ["bearer ", "basic ", "token "] {
        for (at, _) in lower.match_indices(scheme) {
            let name = lower[..at].trim_end_matches([' ', '"', '\'', ':', '=']);
            if name.ends_with("authorization") || (at == 0 && scheme == "bearer ") {
                let start = at + scheme.len();
                let value = text[start..].split([' ', '\n', '"', '\'', '\\']).next();
                found.push(start..start + value.unwrap_or_default().len());
            }
        }
    }
    found
}

/// The texts of keys with a password's name, also where a shell needs the quotes escaped.
fn in_json(text: &str) -> Vec<Range<usize>> {
    let password = |(at, separator): (usize, &str)| {
        let key = text[..at].trim_end_matches('\\');
        let name = key.rsplit(|letter| !is_name_character(letter)).next()?;
        let quote = if key.len() < at { "\\\"" } else { "\"" };
        let rest = text[at + separator.len()..].trim_start().strip_prefix(quote)?;
        let (length, _) = rest
            .match_indices(quote)
            .find(|(end, _)| (end - rest[..*end].trim_end_matches('\\').len()).is_multiple_of(2))?;
        let start = text.len() - rest.len();
        is_password(name, &rest[..length]).then_some(start..start + length)
    };
    text.match_indices("\":").filter_map(password).collect()
}
