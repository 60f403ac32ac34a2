//! The command line, as a user types it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

/// The result of a command.
#[derive(Debug, Clone)]
pub struct Output {
    /// Its command line.
    pub command: String,
    /// Exit code; 128 + N after signal N.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Runs `orch ARGUMENTS` to its end with a clean environment.
#[must_use = "check how it has ended"]
pub fn orch(arguments: &[&str]) -> Output {
    orch_with(&[], arguments, b"")
}

/// The same with environment variables and standard input.
#[must_use = "check how it has ended"]
pub fn orch_with(environment: &[(&str, &str)], arguments: &[&str], input: &[u8]) -> Output {
    let mut child = command(environment, arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A child that ends without reading leaves a broken pipe: its business.
    let _ = std::io::Write::write_all(&mut child.stdin.take().unwrap(), input);
    Output::of(arguments, child.wait_with_output().unwrap())
}

/// The program that is built with the tests.
const BUILT: &str = env!("CARGO_BIN_EXE_orch");

/// The program under test: the one in `ORCH`, or the one that is built with the tests.
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| std::env::var_os("ORCH").unwrap_or_else(|| BUILT.into()).into())
}

/// The program to start with these variables. A release ignores those that inject faults.
pub fn program_for<'a>(mut variables: impl Iterator<Item = &'a str>) -> &'static Path {
    let injects = |name: &str| {
        name.starts_with("ORCH_TEST_") || matches!(name, "ORCH_FAULT_POINT" | "LD_PRELOAD")
    };
    if variables.any(injects) { Path::new(BUILT) } else { program() }
}

/// Whether a variable is a setting inherited from the caller of the tests. Those named
/// `ORCH_TEST_…` are meant for the processes that tests start.
fn is_inherited_setting(name: &str) -> bool {
    name.starts_with("ORCH_") && !name.starts_with("ORCH_TEST_")
}

/// `orch ARGUMENTS` ready to start, with no settings but those given.
pub fn command(environment: &[(&str, &str)], arguments: &[&str]) -> Command {
    command_of(program_for(environment.iter().map(|(name, _)| *name)), environment, arguments)
}

/// The same of another program.
pub fn command_of(program: &Path, environment: &[(&str, &str)], arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars().filter(|(name, _)| is_inherited_setting(name)) {
        command.env_remove(name);
    }
    // Nor with the contexts of whoever runs the tests.
    command.env("ORCH_CONFIG_DIR", "/nowhere").env("NO_COLOR", "1");
    command.envs(environment.iter().copied()).args(arguments);
    command
}

impl Output {
    /// The result of `orch ARGUMENTS`.
    pub fn of(arguments: &[&str], done: std::process::Output) -> Self {
        let signal = std::os::unix::process::ExitStatusExt::signal(&done.status);
        Self {
            command: format!("orch {}", arguments.join(" ")),
            code: done.status.code().unwrap_or(128 + signal.unwrap_or(0)),
            stdout: String::from_utf8_lossy(&done.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&done.stderr).into_owned(),
        }
    }

    /// Fails the test unless the command ended with 0.
    #[track_caller]
    pub fn ok(self) -> Self {
        self.code(0)
    }

    /// Fails the test unless the command ended with `code`.
    #[track_caller]
    pub fn code(self, code: i32) -> Self {
        assert!(self.code == code, "expected exit code {code}:\n{self}");
        self
    }

    /// Standard output as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("no JSON ({error}):\n{self}"))
    }

    /// Fails the test unless the output holds each of `parts` somewhere.
    #[track_caller]
    pub fn says(self, parts: &[&str]) -> Self {
        let all = format!("{}{}", self.stdout, self.stderr);
        for part in parts {
            assert!(all.contains(part), "expected {part:?} in:\n{self}");
        }
        self
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "$ {}\nexit code {}", self.command, self.code)?;
        writeln!(f, "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr)
    }
}
