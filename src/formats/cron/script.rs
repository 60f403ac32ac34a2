//! Converts the command that `cron` passes to a shell to the command of a task.

use serde_json::{Value, json};

/// Shells with the syntax of the Bourne shell.
const SHELLS: [&str; 7] = ["sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"];

/// A line's command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct CronCommand {
    pub(super) command: String,
    /// Its standard input.
    pub(super) input: Option<String>,
}

impl CronCommand {
    /// Parses the rest of a line: the first percent sign starts the standard input, and each
    /// further one is a newline; `\%` is a literal percent sign.
    pub(super) fn read(text: &str) -> Self {
        let mut parts = vec![String::new()];
        let mut chars = text.chars().peekable();
        while let Some(c) = chars.next() {
            let Some(part) = parts.last_mut() else { break };
            match c {
                '\\' if chars.peek() == Some(&'%') => part.extend(chars.next()),
                '%' => parts.push(String::new()),
                other => part.push(other),
            }
        }
        let command = parts.remove(0).trim_end().to_owned();
        let input = (!parts.is_empty()).then(|| parts.join("\n"));
        Self { command, input }
    }

    /// The command line that runs it with `shell`, in the directory of `user`.
    pub(super) fn argv(&self, shell: &str, user: Option<&str>) -> Value {
        let mut script = String::new();
        if let Some(user) = user {
            // A process begins in a directory of its own, which is its home too.
            script.push_str(&format!("HOME=~{user}; cd\n"));
        }
        let is_plain = SHELLS.contains(&shell.rsplit('/').next().unwrap_or(shell));
        let command = match &self.input {
            _ if !is_plain => "exec \"$0\" -c \"$1\"".to_owned(),
            Some(_) => format!("{{\n{}\n}}", self.command),
            None => self.command.clone(),
        };
        script.push_str(&command);
        if let Some(input) = &self.input {
            let mut end = "END".to_owned();
            while input.lines().any(|line| line == end) {
                end.push('_');
            }
            let newline = if input.is_empty() || input.ends_with('\n') { "" } else { "\n" };
            script.push_str(&format!(" <<'{end}'\n{input}{newline}{end}"));
        }
        match is_plain {
            true => json!([shell, "-c", script]),
            false if script == command => json!([shell, "-c", self.command]),
            false => json!(["/bin/sh", "-c", script, shell, self.command]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(text: &str, shell: &str) -> String {
        let words = CronCommand::read(text).argv(shell, None);
        let words: Vec<&str> = words.as_array().unwrap().iter().filter_map(Value::as_str).collect();
        let output = Command::new(words[0]).args(&words[1..]).output().unwrap();
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn percent_signs_mean_what_they_mean_to_cron() {
        assert_eq!(run(r"printf '\%s-' a b", "/bin/sh"), "a-b-");
        assert_eq!(run("cat%Hello,%%END%it's $HOME", "/bin/sh"), "Hello,\n\nEND\nit's $HOME\n");
        assert_eq!(run("cat # all of it%x", "/bin/sh"), "x\n");
        assert_eq!(run("cat; echo y%", "/bin/sh"), "y\n");
        assert_eq!(run(r"echo 'a\\b'", "/bin/sh").trim_end(), r"a\\b".replace(r"\\", r"\"));
    }

    #[test]
    fn another_language_gets_its_input_too() {
        // It has the options of a shell and another name.
        let directory = std::env::temp_dir().join(format!("orch-cron-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let shell = directory.join("other");
        let _ = std::fs::remove_file(&shell);
        std::os::unix::fs::symlink("/bin/sh", &shell).unwrap();
        let output = run("cat; echo done%it's", shell.to_str().unwrap());
        std::fs::remove_dir_all(&directory).unwrap();
        assert_eq!(output, "it's\ndone\n");
    }

    #[test]
    fn a_plain_command_stays_readable() {
        let script = CronCommand::read("/usr/local/bin/backup ");
        assert_eq!(
            script.argv("/bin/bash", None),
            json!(["/bin/bash", "-c", "/usr/local/bin/backup"])
        );
        let at_home = script.argv("/bin/sh", Some("joe"));
        assert_eq!(at_home, json!(["/bin/sh", "-c", "HOME=~joe; cd\n/usr/local/bin/backup"]));
        assert_eq!(
            script.argv("/bin/csh", None),
            json!(["/bin/csh", "-c", "/usr/local/bin/backup"])
        );
    }
}
