//! Parses the lines of a crontab: variables, comments, and commands with their schedules.

use std::collections::BTreeMap;

use super::pattern::{self, SchedulePattern};
use super::script::CronCommand;
use crate::limits::CRON_VARIABLES_BYTES_MAX;

/// Bytes counted for each variable in addition to its name and value.
const VARIABLE_OVERHEAD_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Crontab {
    pub(super) entries: Vec<CrontabEntry>,
    /// Lines that `cron` would refuse: number, text and reason.
    pub(super) invalid_lines: Vec<(usize, String, String)>,
    /// The line number and address of the mail recipient for output.
    pub(super) mail: Option<(usize, String)>,
}

/// A line with a command.
#[derive(Debug)]
pub(super) struct CrontabEntry {
    pub(super) line: usize,
    pub(super) when: Timing,
    pub(super) user: Option<String>,
    pub(super) script: CronCommand,
    /// The variables above it.
    pub(super) variables: BTreeMap<String, String>,
    /// The comment right above it.
    pub(super) comment: Option<String>,
}

/// When a line runs.
#[derive(Debug)]
pub(super) enum Timing {
    Times(SchedulePattern),
    /// Once after each start of the machine.
    Boot,
}

/// Reads all lines; `with_user`: each names the user after the time.
///
/// # Errors
/// The line at which the copies of the variables exceed their limit.
pub(super) fn read(text: &str, with_user: bool) -> Result<Crontab, usize> {
    let mut crontab = Crontab::default();
    let mut variables = BTreeMap::new();
    let mut variable_bytes = 0;
    let mut copied = 0;
    let mut comment = None;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        let above = comment.take();
        if line.is_empty() {
            continue;
        }
        if let Some(text) = line.strip_prefix('#') {
            comment = Some(text.trim_matches(['#', ' ', '\t']).to_owned());
        } else if let Some((name, value)) = parse_variable(line) {
            if name == "MAILTO" && !value.is_empty() && crontab.mail.is_none() {
                crontab.mail = Some((number, value.clone()));
            }
            let overhead = VARIABLE_OVERHEAD_BYTES + name.len();
            variable_bytes += overhead + value.len();
            variable_bytes -= variables.insert(name, value).map_or(0, |old| overhead + old.len());
        } else {
            match parse_entry(line, with_user) {
                Ok((when, user, script)) => {
                    copied += variable_bytes;
                    if copied > CRON_VARIABLES_BYTES_MAX {
                        return Err(number);
                    }
                    let line = number;
                    let variables = variables.clone();
                    let comment = above;
                    crontab.entries.push(CrontabEntry {
                        line,
                        when,
                        user,
                        script,
                        variables,
                        comment,
                    });
                }
                Err((said, why)) => crontab.invalid_lines.push((number, said, why)),
            }
        }
    }
    Ok(crontab)
}

/// `NAME = VALUE`; either may stand in quotes.
fn parse_variable(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let plain = |text: &str| {
        let text = text.trim();
        let quoted = |quote| text.strip_prefix(quote).and_then(|text| text.strip_suffix(quote));
        quoted('"').or_else(|| quoted('\'')).unwrap_or(text).to_owned()
    };
    let name = plain(name);
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then(|| (name, plain(value)))
}

type ParsedLine = (Timing, Option<String>, CronCommand);

fn parse_entry(line: &str, with_user: bool) -> Result<ParsedLine, (String, String)> {
    // A dash in front keeps a line out of the system's log.
    let line = match line.strip_prefix('-') {
        Some(rest) if rest.starts_with(|c: char| c.is_ascii_digit() || c == '*') => rest,
        _ => line,
    };
    let (when, rest) = if line.starts_with('@') {
        let (word, rest) = split_first_word(line);
        if word.eq_ignore_ascii_case("@reboot") {
            (Timing::Boot, rest)
        } else {
            let why = "not a word of cron; use for example @daily";
            let found = pattern::nickname(word).ok_or((word.to_owned(), why.to_owned()))?;
            (Timing::Times(found), rest)
        }
    } else {
        let mut rest = line;
        let mut fields = [""; 5];
        for field in &mut fields {
            (*field, rest) = split_first_word(rest);
        }
        if rest.is_empty() {
            let why = "has no command after minute, hour, day of the month, month and weekday";
            return Err((line.to_owned(), why.to_owned()));
        }
        (Timing::Times(pattern::pattern(fields, line)?), rest)
    };
    let (user, rest) = if with_user {
        let (user, rest) = split_first_word(rest);
        (Some(user.to_owned()), rest)
    } else {
        (None, rest)
    };
    let script = CronCommand::read(rest);
    if script.command.is_empty() {
        let what = if with_user { "has no command after the user" } else { "has no command" };
        return Err((line.to_owned(), what.to_owned()));
    }
    Ok((when, user, script))
}

/// The first word, and what comes after it.
fn split_first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    let end = text.find(char::is_whitespace).unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// A word that can be a user or a command, with its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AmbiguousWord(pub(super) usize, pub(super) String);

/// User names that are never commands.
const ACCOUNTS: [&str; 4] = ["root", "nobody", "www-data", "daemon"];
/// Commands that are never user names.
const COMMANDS: [&str; 24] = [
    "cd", "sh", "bash", "php", "python", "python3", "perl", "ruby", "node", "java", "echo", "test",
    "find", "rsync", "curl", "wget", "docker", "sleep", "date", "nice", "flock", "sudo", "rm",
    "cat",
];

/// Whether lines name a user after the time, as in `/etc/crontab`.
///
/// # Errors
/// The text is ambiguous.
pub(super) fn has_users(text: &str) -> Result<bool, AmbiguousWord> {
    let mut ambiguous = None;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        let words: Vec<&str> = line.split_whitespace().collect();
        if line.starts_with('#') {
            // The columns' names, which systems put there.
            let has = |name: &str| words.contains(&name);
            if has("command") && (has("dow") || has("*")) {
                return Ok(has("user") || has("user-name"));
            }
            continue;
        }
        if line.is_empty() || parse_variable(line).is_some() {
            continue;
        }
        let at = if line.starts_with('@') { 1 } else { 5 };
        let Some(word) = words.get(at) else { continue };
        let can_be_user = word.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
            && word.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
            && words.len() > at + 1;
        if !can_be_user || COMMANDS.contains(word) {
            return Ok(false);
        }
        if ACCOUNTS.contains(word) {
            return Ok(true);
        }
        ambiguous.get_or_insert_with(|| AmbiguousWord(number, (*word).to_owned()));
    }
    ambiguous.map_or(Ok(false), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_apply_to_the_lines_below() {
        let text =
            "0 1 * * * a\nSHELL = /bin/bash\n PATH=\"/x y:/z\"\nMAILTO=''\n0 2 * * * X=1 b\n";
        let crontab = read(text, false).unwrap();
        let [first, second] = crontab.entries.as_slice() else { panic!("{crontab:?}") };
        assert!(first.variables.is_empty());
        assert_eq!((second.variables["SHELL"].as_str(), second.line), ("/bin/bash", 5));
        assert_eq!(second.variables["PATH"], "/x y:/z");
        assert_eq!((second.script.command.as_str(), crontab.mail), ("X=1 b", None));
    }

    #[test]
    fn lines_end_as_editors_end_them() {
        let crontab = read("# Backup\r\n@daily\ta\r\n\r\n-0\t1 * * *   b  c", false).unwrap();
        let commands: Vec<_> = crontab.entries.iter().map(|e| e.script.command.as_str()).collect();
        assert_eq!(commands, ["a", "b  c"]);
        assert_eq!(crontab.entries[0].comment.as_deref(), Some("Backup"));
    }

    #[test]
    fn what_cron_would_refuse_is_reported() {
        let crontab =
            read("0 1 * *\n@often a\n0 25 * * * a\n* * * * *\n@daily root\n", true).unwrap();
        let lines: Vec<_> = crontab.invalid_lines.iter().map(|(line, ..)| *line).collect();
        assert_eq!((lines, crontab.entries.len()), (vec![1, 2, 3, 4, 5], 0));
    }

    #[test]
    fn the_column_of_users_is_found() {
        assert_eq!(
            has_users("17 *\t* * *\troot    cd / && run-parts /etc/cron.hourly\n"),
            Ok(true)
        );
        assert_eq!(has_users("# m h  dom mon dow   command\n0 1 * * * backup all\n"), Ok(false));
        assert_eq!(has_users("# m h dom mon dow user\tcommand\n0 1 * * * backup all\n"), Ok(true));
        assert_eq!(has_users("A=b\n@daily joe sync all\n0 1 * * * /bin/sync\n"), Ok(false));
        assert_eq!(has_users("0 1 * * * php /srv/cron.php"), Ok(false));
        assert_eq!(has_users("\n0 1 * * * backup all"), Err(AmbiguousWord(2, "backup".into())));
        assert_eq!(has_users(""), Ok(false));
    }
}
