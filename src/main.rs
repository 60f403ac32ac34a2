//! The binary's entry point: passes the command line to `cli`.

use std::ffi::OsString;
use std::process::ExitCode;

use orch_cli::{Backends, FullProgram};

/// Servers allocate and free many small objects on several threads. With this allocator, they
/// answer a sixth more requests than with the C library's (`orch bench zk`), and use less memory.
#[cfg(all(feature = "full", target_os = "linux"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The command line alone.
#[cfg(not(all(feature = "full", target_os = "linux")))]
fn main() -> ExitCode {
    run_command(&Vec::from_iter(std::env::args_os()), None)
}

#[cfg(all(feature = "full", target_os = "linux"))]
fn main() -> ExitCode {
    use std::path::Path;

    let words: Vec<_> = std::env::args_os().collect();
    // Checked first, because every process task has its own shim, which should stay small.
    if let [_, command, dir] = &words[..]
        && command == "process-shim"
    {
        let code = orch::agent::process::shim(Path::new(dir));
        return ExitCode::from(u8::try_from(code).unwrap_or(1));
    }
    // Becomes a command beside a process task.
    if let [_, command] = &words[..]
        && command == "process-launch"
    {
        orch::agent::process::launch();
        return ExitCode::FAILURE;
    }
    // Runs as the task's user to copy files of a process task.
    if let [_, command, action, root, path] = &words[..]
        && command == "process-copy"
    {
        let code = orch::agent::process::copy(action, Path::new(root), Path::new(path));
        return ExitCode::from(code);
    }
    if let [_, command, request] = &words[..]
        && command == orch::agent::volumes::pause_guard::COMMAND
    {
        return ExitCode::from(u8::from(orch::agent::volumes::pause_guard::run(request).is_none()));
    }
    if let [_, command, request] = &words[..]
        && command == orch::agent::volume_helper::COMMAND
    {
        let Err(error) = orch::agent::volume_helper::run(request) else {
            return ExitCode::SUCCESS;
        };
        let _ = std::io::Write::write_all(&mut std::io::stderr(), error.to_string().as_bytes());
        return ExitCode::FAILURE;
    }
    if let [_, command, dir] = &words[..]
        && command == orch::agent::networks::stand_in::COMMAND
    {
        return ExitCode::from(u8::from(
            orch::agent::networks::stand_in::run(Path::new(dir)).is_err(),
        ));
    }
    if std::process::id() == 1
        && words.get(1).is_some_and(|command| command == "agent")
        && let Some(code) = orch::agent::process::init(&words)
    {
        return ExitCode::from(u8::try_from(code).unwrap_or(1));
    }
    #[cfg(debug_assertions)]
    orch::fault::arm();
    if words.len() == 2 && words[1] == orch::rpc::backup::WORKER_COMMAND {
        orch::restic::worker();
        return ExitCode::SUCCESS;
    }
    if words.len() == 2 && words[1] == orch::network::proxy::WATCHDOG_COMMAND {
        return ExitCode::from(u8::from(orch::network::proxy::run_watchdog().is_err()));
    }
    orch::network::proxy::inherit_sockets();
    let full = FullProgram {
        parts: &orch::node::Parts,
        bench: orch::bench::run,
        salvage_snapshot: orch::node::salvage_snapshot,
        recover_server: orch::node::recover_server,
        trees: &orch::zkserver::import::LocalTrees,
    };
    run_command(&words, Some(full))
}

fn run_command(words: &[OsString], full: Option<FullProgram>) -> ExitCode {
    let backends = Backends {
        inspect_snapshot: orch_backup::inspect_file,
        verify_snapshot: orch_backup::verify_file,
        full,
    };
    orch_cli::main(words, &backends)
}
