//! Derives job names from the comment above a line, or from its command.

use std::collections::{BTreeMap, BTreeSet};

use super::marathon::job_name;
use super::model::name::JobName;

/// Maximum words of a comment that is used as a name; a longer one is an explanation.
const COMMENT_WORDS: usize = 5;
/// Maximum characters of such a comment.
const COMMENT_CHARS: usize = 40;

/// Programs that run another one, which comes after their options.
const WRAPPERS: [&str; 19] = [
    "invoke-rc.d",
    "service",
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
/// Wrappers that take an argument of their own.
const WITH_ARGUMENT: [&str; 2] = ["flock", "timeout"];
/// Options with a separate value, of these programs and of interpreters.
const WITH_VALUE: [&str; 10] = ["-n", "-c", "-u", "-w", "-p", "-g", "-k", "-s", "-E", "-t"];
/// Programs whose first argument is a better name than their own.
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
/// Setup commands, which precede the main command.
const SETUP_COMMANDS: [&str; 22] = [
    "cd",
    "test",
    "[",
    "[[",
    ".",
    "source",
    "export",
    "sleep",
    "umask",
    "set",
    "ulimit",
    "which",
    "type",
    "hash",
    "pgrep",
    "pidof",
    "mountpoint",
    "on_ac_power",
    "exit",
    "true",
    "for",
    "case",
];
/// Reserved words of the shell, which a command may follow.
const KEYWORDS: [&str; 13] =
    ["if", "then", "elif", "else", "fi", "while", "until", "do", "done", "esac", "!", "{", "}"];
/// Programs that take a script after `-c`.
const WITH_SCRIPT: [&str; 8] = ["sh", "bash", "dash", "zsh", "ksh", "su", "runuser", "flock"];

/// FNV-1a, a short hash that is the same on every run.
pub(super) fn stable_hash(text: &str) -> u32 {
    text.bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// A name for a line with this command, below this comment.
pub(super) fn name_for_line(comment: Option<&str>, command: &str) -> String {
    let named = comment.map(str::trim).filter(|comment| {
        comment.chars().count() <= COMMENT_CHARS
            && comment.split_whitespace().count() <= COMMENT_WORDS
            && comment.chars().any(char::is_alphabetic)
            && !comment.contains(['*', '=', '@'])
    });
    let name = named.and_then(kebab_case).or_else(|| kebab_case(&name_for_command(command, 2)?));
    name.unwrap_or_else(|| "cron".into())
}

/// Lower case, with one dash between words.
fn kebab_case(text: &str) -> Option<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let text = words.collect::<Vec<_>>().join("-");
    job_name(&text).map(|(name, _)| name.to_string())
}

/// A name that is unique among the files of a directory such as `/etc/cron.d`: it begins with the
/// name of its file.
pub(super) fn with_file_prefix(file: &str, name: &str) -> String {
    let Some(file) = kebab_case(stem(file)).filter(|file| !file.contains("crontab")) else {
        return name.to_owned();
    };
    match name.strip_prefix(&file) {
        Some(rest) if rest.is_empty() || rest.starts_with('-') => name.to_owned(),
        _ => format!("{file}-{name}"),
    }
}

/// The words of each simple command, without quotes, substitutions and redirections.
fn simple_commands(script: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut is_target = false;
    let mut chars = script.chars().chain(['\n']).peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => word.push(c),
            (_, '\\') => word.extend(chars.next_if(|next| *next != '\n')),
            (_, '`') => while chars.next().is_some_and(|c| c != '`') {},
            (_, '$') if chars.next_if_eq(&'(').is_some() => {
                let mut depth = 1;
                while depth > 0
                    && let Some(c) = chars.next()
                {
                    depth += i32::from(c == '(') - i32::from(c == ')');
                }
            }
            (None, '\'' | '"') => quote = Some(c),
            (None, '#') if word.is_empty() => while chars.next_if(|c| *c != '\n').is_some() {},
            (None, ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' | '<' | '>') => {
                let is_redirection = matches!(c, '<' | '>');
                let word = std::mem::take(&mut word);
                let is_descriptor = is_redirection && word.parse::<u8>().is_ok();
                if !word.is_empty() && !std::mem::take(&mut is_target) && !is_descriptor {
                    words.push(word);
                }
                if is_redirection {
                    is_target = true;
                    chars.next_if_eq(&'&');
                } else if !matches!(c, ' ' | '\t') {
                    commands.push(std::mem::take(&mut words));
                }
            }
            _ => word.push(c),
        }
    }
    commands.push(words);
    commands
}

/// A name for a script: its program, or the script of an interpreter, followed by a verb. Test and
/// setup commands are skipped; `depth` limits nested scripts.
fn name_for_command(script: &str, depth: u8) -> Option<String> {
    let mut is_condition = false;
    let mut condition = None;
    for words in simple_commands(script) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let keywords = words.iter().take_while(|word| KEYWORDS.contains(word)).count();
        for keyword in &words[..keywords] {
            is_condition = match *keyword {
                "if" | "elif" | "while" | "until" => true,
                "then" | "do" => false,
                _ => is_condition,
            };
        }
        match name_for_words(&words[keywords..], depth) {
            Some(name) if !is_condition => return Some(name),
            name => condition = condition.or(name),
        }
    }
    condition
}

fn name_for_words(words: &[&str], depth: u8) -> Option<String> {
    let inner = words.iter().position(|word| ["-c", "-lc", "-ec"].contains(word));
    if let Some((before, [_, script, ..])) = inner.map(|at| words.split_at(at))
        && before.iter().any(|word| WITH_SCRIPT.contains(&stem(word)))
        && script.parse::<u8>().is_err()
    {
        return name_for_command(script, depth.checked_sub(1)?);
    }
    if matches!(words, ["command", "-v" | "-V", ..]) {
        return None;
    }
    let (first, rest) = skip_wrappers(words).split_first()?;
    let name = stem(first);
    if SETUP_COMMANDS.contains(&name) || !name.contains(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }
    let (name, rest) = match skip_options(rest) {
        // Code on the command line, which often only waits for a random time.
        _ if INTERPRETERS.contains(&name)
            && matches!(rest, ["-e" | "-c" | "-r", code, ..] if code.contains([' ', '('])) =>
        {
            return (!rest[1].contains("sleep")).then(|| name.to_owned());
        }
        [script, rest @ ..] if INTERPRETERS.contains(&name) => (stem(script), rest),
        _ => (name, rest),
    };
    let verb = rest.first().filter(|word| {
        word.len() <= 24
            && word.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '-' | ':'))
            && word.starts_with(|c: char| c.is_ascii_lowercase())
    });
    Some(verb.map_or_else(|| name.to_owned(), |verb| format!("{name} {verb}")))
}

/// The words from the main program on.
fn skip_wrappers<'w, 't>(mut words: &'w [&'t str]) -> &'w [&'t str] {
    while let [first, rest @ ..] = words {
        let is_variable = first
            .split_once('=')
            .is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
        let name = stem(first);
        if is_variable {
            words = rest;
        } else if WRAPPERS.contains(&name) {
            words = skip_options(rest);
            if WITH_ARGUMENT.contains(&name) {
                words = skip_options(words.get(1..).unwrap_or_default());
            }
        } else {
            return words;
        }
    }
    words
}

/// The words after the options.
fn skip_options<'w, 't>(mut words: &'w [&'t str]) -> &'w [&'t str] {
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

/// Allocates unique job names.
#[derive(Debug, Default)]
pub(super) struct NameAllocator {
    taken: BTreeSet<JobName>,
    /// The last suffix tried, by the first numbered name: different texts can normalize to the same
    /// name.
    numbers: BTreeMap<JobName, u32>,
}

impl NameAllocator {
    /// The name itself, or with a numeric suffix. None for a text without any valid character.
    pub(super) fn allocate(&mut self, wanted: &str) -> Option<JobName> {
        let numbered = |number: u32| job_name(&format!("{wanted}-{number}")).map(|(name, _)| name);
        let (mut name, _) = job_name(wanted)?;
        let number = self.numbers.entry(numbered(2)?).or_insert(1);
        while !self.taken.insert(name.clone()) {
            *number += 1;
            name = numbered(*number)?;
        }
        Some(name)
    }

    /// Reserves an explicitly requested name.
    pub(super) fn reserve(&mut self, name: &JobName) {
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
            (
                "[ -x /etc/init.d/a ] && if [ ! -d /run/b ]; then invoke-rc.d tidy start; fi",
                "tidy-start",
            ),
            ("if [ -x /opt/scan ] && [ $(date +%d) -le 7 ]; then /opt/scan --all; fi", "scan"),
            ("if grep -q on /etc/a; then /opt/poll; elif b; then c; fi", "poll"),
            ("if ! /opt/poll; then exit 1; fi", "poll"),
            ("dir=$({ cat /etc/a || true; } | tail -1); dir=${dir:-/b}; prune \"$dir\"", "prune"),
            ("test -x /a -a \\! -d /b && perl -e 'sleep int(rand(60))' && renew -q", "renew"),
            ("command -v collect > /dev/null 2>&1 && collect 1 1", "collect"),
            ("for f in /srv/*; do gzip \"$f\"; done", "gzip"),
            ("su - joe -c 'cd /srv && ./report.sh'", "report"),
            ("flock -n /tmp/a ionice -c 3 /opt/index # it's slow", "index"),
            ("sh -e /opt/rotate.sh", "rotate"),
            ("%", "cron"),
        ] {
            assert_eq!(name_for_line(None, command), name, "{command}");
        }
    }

    #[test]
    fn a_short_comment_names_a_job() {
        let named = |comment: &str| name_for_line(Some(comment), "/bin/sync");
        assert_eq!(named("Nightly backup"), "nightly-backup");
        assert_eq!(named("0 5 * * 1 tar -zcf /var/backups/home.tgz /home/"), "sync");
        assert_eq!(named("This has to run before the office opens, see the wiki"), "sync");
        assert_eq!(named("-----"), "sync");
        assert_eq!(named("резервная копия"), "sync");
    }

    #[test]
    fn a_name_is_given_once() {
        let mut names = NameAllocator::default();
        let given: Vec<_> = (0..3).filter_map(|_| names.allocate("a")).collect();
        assert_eq!(given.iter().map(JobName::as_str).collect::<Vec<_>>(), ["a", "a-2", "a-3"]);
        let long = "x".repeat(200);
        assert_ne!(names.allocate(&long), names.allocate(&long));
        assert_eq!(names.allocate("--"), None);
    }

    #[test]
    fn the_search_for_a_free_name_continues_where_it_ended() {
        let mut names = NameAllocator::default();
        names.reserve(&"a-b-3".parse().unwrap());
        let given = ["a-b", "a b", "A.B"].map(|text| names.allocate(text).unwrap().to_string());
        assert_eq!(given, ["a-b", "a-b-2", "a-b-4"]);
        // A search from the beginning would find this one.
        names.taken.remove(&"a-b-2".parse::<JobName>().unwrap());
        assert_eq!(names.allocate("a_b").unwrap().as_str(), "a-b-5");
    }
}
