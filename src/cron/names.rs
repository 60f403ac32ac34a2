//! Names of jobs, from the comment above a line or from what its command runs.

use std::collections::{BTreeMap, BTreeSet};

use super::marathon::job_name;
use super::model::name::JobName;

/// Most words of a comment that names a job; a longer one explains it.
const COMMENT_WORDS: usize = 5;
/// Most characters of such a comment.
const COMMENT_CHARS: usize = 40;

/// Programs that run another one, which comes after their options.
const WRAPPERS: [&str; 17] = [
    "sudo",
    "nice",
    "ionice",
    "chronic",
    "time",
    "exec",
    "nohup",
    "env",
    "setsid",
    "command",
    "stdbuf",
    "flock",
    "timeout",
    "chrt",
    "systemd-cat",
    "cronic",
    "eval",
];
/// Those among them with an argument of their own.
const WITH_ARGUMENT: [&str; 2] = ["flock", "timeout"];
/// Options with a separate value, of these programs and of interpreters.
const WITH_VALUE: [&str; 10] = ["-n", "-c", "-u", "-w", "-p", "-g", "-k", "-s", "-E", "-t"];
/// Programs whose first argument says more than their own name.
const INTERPRETERS: [&str; 14] = [
    "sh",
    "bash",
    "dash",
    "zsh",
    "ksh",
    "php",
    "python",
    "python2",
    "python3",
    "perl",
    "ruby",
    "node",
    "java",
    "run-parts",
];
/// What only prepares the command that matters.
const PREPARES: [&str; 9] = ["cd", "test", "[", "[[", ".", "source", "export", "sleep", "umask"];

/// FNV-1a, a short hash that is the same on every run.
pub(super) fn mark(text: &str) -> u32 {
    text.bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// A name for a line with this command, below this comment.
pub(super) fn of_line(comment: Option<&str>, command: &str) -> String {
    let named = comment.map(str::trim).filter(|comment| {
        comment.chars().count() <= COMMENT_CHARS
            && comment.split_whitespace().count() <= COMMENT_WORDS
            && comment.chars().any(char::is_alphabetic)
            && !comment.contains(['*', '=', '@'])
    });
    named.and_then(dashed).or_else(|| dashed(&of_command(command))).unwrap_or_else(|| "cron".into())
}

/// Lower case, with one dash between words.
fn dashed(text: &str) -> Option<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let text = words.collect::<Vec<_>>().join("-");
    job_name(&text).map(|(name, _)| name.to_string())
}

/// What a command runs: a program, or the script of an interpreter, with a verb behind it.
fn of_command(command: &str) -> String {
    // Without what comes after a pipe or a redirection.
    let parts = command.split(['&', ';', '|', '\n', '>', '<', '(', ')', '{', '}']);
    for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
        let words: Vec<&str> = part.split_whitespace().collect();
        let words = program(&words);
        let Some((first, rest)) = words.split_first() else { continue };
        let name = stem(first);
        if PREPARES.contains(first) || !name.contains(|c: char| c.is_ascii_alphanumeric()) {
            continue;
        }
        let (name, rest) = match arguments(rest) {
            [script, rest @ ..] if INTERPRETERS.contains(&name) => (stem(script), rest),
            _ => (name, rest),
        };
        let verb = rest.first().filter(|word| {
            word.len() <= 24
                && word.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '-' | ':'))
                && word.starts_with(|c: char| c.is_ascii_lowercase())
        });
        return verb.map_or_else(|| name.to_owned(), |verb| format!("{name} {verb}"));
    }
    String::new()
}

/// The words from the program on that does the work.
fn program<'w, 't>(mut words: &'w [&'t str]) -> &'w [&'t str] {
    while let [first, rest @ ..] = words {
        let is_variable = first
            .split_once('=')
            .is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
        let name = stem(first);
        if is_variable {
            words = rest;
        } else if WRAPPERS.contains(&name) {
            words = arguments(rest);
            if WITH_ARGUMENT.contains(&name) {
                words = arguments(words.get(1..).unwrap_or_default());
            }
        } else {
            return words;
        }
    }
    words
}

/// The words after the options.
fn arguments<'w, 't>(mut words: &'w [&'t str]) -> &'w [&'t str] {
    while let [first, rest @ ..] = words {
        if !first.starts_with('-') {
            break;
        }
        let skipped = usize::from(WITH_VALUE.contains(first) && !rest.is_empty());
        words = &rest[skipped..];
    }
    words
}

/// The name of a program without its directory and the extension of its language.
fn stem(word: &str) -> &str {
    const LANGUAGES: [&str; 9] = ["sh", "bash", "php", "py", "pl", "rb", "js", "jar", "cron"];
    let word = word.trim_matches(['"', '\'']).trim_end_matches('/');
    let name = word.rsplit('/').next().unwrap_or(word);
    match name.rsplit_once('.') {
        Some((stem, language)) if LANGUAGES.contains(&language) && !stem.is_empty() => stem,
        _ => name,
    }
}

/// Hands out each name once.
#[derive(Debug, Default)]
pub(super) struct Names {
    taken: BTreeSet<JobName>,
    /// The last number that was tried, by the first numbered name: texts can differ in what names
    /// leave out.
    numbers: BTreeMap<JobName, u32>,
}

impl Names {
    /// The name itself, or with a number behind it. None for a text without any valid character.
    pub(super) fn fresh(&mut self, wanted: &str) -> Option<JobName> {
        let numbered = |number: u32| job_name(&format!("{wanted}-{number}")).map(|(name, _)| name);
        let (mut name, _) = job_name(wanted)?;
        let number = self.numbers.entry(numbered(2)?).or_insert(1);
        while !self.taken.insert(name.clone()) {
            *number += 1;
            name = numbered(*number)?;
        }
        Some(name)
    }

    /// Keeps a name for the one that asked for it.
    pub(super) fn keep(&mut self, name: &JobName) {
        self.taken.insert(name.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_named_after_what_runs() {
        for (command, name) in [
            ("/usr/local/bin/backup.sh --full >/dev/null 2>&1", "backup"),
            ("cd /srv/app && php artisan schedule:run >> /dev/null", "artisan-schedule-run"),
            (
                "test -x /usr/sbin/anacron || ( cd / && run-parts --report /etc/cron.daily )",
                "cron-daily",
            ),
            (
                "/usr/bin/flock -n /tmp/sync.lock nice -n 19 python3 /srv/sync_orders.py",
                "sync-orders",
            ),
            ("PATH=/opt/bin:$PATH certbot -q renew", "certbot"),
            ("certbot renew -q", "certbot-renew"),
            ("sudo -u www-data timeout 5m /opt/report --all", "report"),
            ("[ -x /usr/bin/foo ] && /usr/bin/foo", "foo"),
            ("echo hello", "echo-hello"),
            ("$(true)", "true"),
            ("%", "cron"),
        ] {
            assert_eq!(of_line(None, command), name, "{command}");
        }
    }

    #[test]
    fn a_short_comment_names_a_job() {
        let named = |comment: &str| of_line(Some(comment), "/bin/sync");
        assert_eq!(named("Nightly backup"), "nightly-backup");
        assert_eq!(named("0 5 * * 1 tar -zcf /var/backups/home.tgz /home/"), "sync");
        assert_eq!(named("This has to run before the office opens, see the wiki"), "sync");
        assert_eq!(named("-----"), "sync");
        assert_eq!(named("резервная копия"), "sync");
    }

    #[test]
    fn a_name_is_given_once() {
        let mut names = Names::default();
        let given: Vec<_> = (0..3).filter_map(|_| names.fresh("a")).collect();
        assert_eq!(given.iter().map(JobName::as_str).collect::<Vec<_>>(), ["a", "a-2", "a-3"]);
        let long = "x".repeat(200);
        assert_ne!(names.fresh(&long), names.fresh(&long));
        assert_eq!(names.fresh("--"), None);
    }

    #[test]
    fn the_search_for_a_free_name_continues_where_it_ended() {
        let mut names = Names::default();
        names.keep(&"a-b-3".parse().unwrap());
        let given = ["a-b", "a b", "A.B"].map(|text| names.fresh(text).unwrap().to_string());
        assert_eq!(given, ["a-b", "a-b-2", "a-b-4"]);
        // A search from the beginning would find this one.
        names.taken.remove(&"a-b-2".parse::<JobName>().unwrap());
        assert_eq!(names.fresh("a_b").unwrap().as_str(), "a-b-5");
    }
}
