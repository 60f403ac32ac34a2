//! Lines of a shell with `orch` in its path, logged in to a secure cluster.

use std::process::{Child, Command, Stdio};

use super::command_line::command_of;
use super::{Cluster, LONG, Output, program, wait_until};

/// A shell in a directory of its own.
pub struct Shell {
    directory: tempfile::TempDir,
    environment: [(&'static str, String); 4],
}

/// A command that continues with open pipes; it is killed when dropped.
pub struct Background(pub Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Shell {
    /// With the administrator's token.
    pub fn admin(cluster: &Cluster) -> Self {
        let (authority, token) = cluster.login("s1").unwrap();
        let path = std::env::var("PATH").unwrap();
        let environment = [
            ("ORCH_TOKEN", token),
            ("ORCH_ADDR", format!("https://{}", cluster.api_address("s1"))),
            ("ORCH_CACERT", authority.display().to_string()),
            ("PATH", format!("{}:{path}", program().parent().unwrap().display())),
        ];
        Self { directory: tempfile::tempdir().unwrap(), environment }
    }

    /// Runs `orch token create` with these arguments; returns the prefix of a line that uses it.
    pub fn token(&self, arguments: &str) -> String {
        let created = self.run(&format!("orch token create {arguments} -o json")).ok().json();
        format!("ORCH_TOKEN={}", created["secret"])
    }

    /// Writes a file into its directory.
    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn command(&self, lines: &str) -> Command {
        let environment = self.environment.each_ref().map(|(key, value)| (*key, value.as_str()));
        let mut command = command_of("sh".as_ref(), &environment, &["-ec", lines]);
        command.current_dir(&self.directory);
        command
    }

    /// Runs lines until one fails.
    pub fn run(&self, lines: &str) -> Output {
        let output = Output::of(&[], self.command(lines).output().unwrap());
        Output { command: lines.to_owned(), ..output }
    }

    /// Repeats lines until they succeed.
    #[track_caller]
    pub fn wait(&self, lines: &str) {
        wait_until(lines, LONG, || {
            let output = self.run(lines);
            if output.code == 0 { Ok(()) } else { Err(output.to_string()) }
        });
    }

    /// Starts one command.
    pub fn start(&self, line: &str) -> Background {
        let mut command = self.command(&format!("exec {line}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        Background(command.spawn().unwrap())
    }
}
