//! `orch exec`: runs a command in a replica, over a WebSocket.

use std::io::{IsTerminal, Read};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::{SinkExt, StreamExt};
use rustix::process::Signal;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Error as WsError, Message};

use crate::common::client::ApiCall;
use crate::common::client::socket::{self, frame};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output;
use crate::common::target::{ProjectFlag, ReplicaRef};
use crate::model::name::{JobId, TaskName};
use crate::net::Connection;
use crate::view::jobs::allocation::{
    AllocationRow, AllocationState, ExecControl, ExecExit, TerminalSize, exec_channel,
};
use crate::view::query::{Exec, ExecReplica, ListAllocations};

/// Maximum bytes of standard input in one message.
const INPUT_BYTES: usize = 32 << 10;
/// Maximum number of messages waiting to be sent.
const INPUT_QUEUE_LEN: usize = 8;

/// Flags of `orch exec`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch exec web.0 -- ls -l /srv      run a command
  orch exec -it web.0 -- sh          open a shell
  orch exec -u root -w /srv -e DEBUG=1 web -- ./check
  orch exec --new app -- manage migrate    in a new container
  tar c dir | orch exec -i web.0 -- tar x
The exit code is that of the command. Ctrl-C interrupts the command; a second one disconnects.")]
pub(crate) struct ExecArgs {
    /// The replica, for example web.2; for a job, its first running replica
    #[arg(value_name = "JOB[.N]")]
    target: ReplicaRef,
    #[command(flatten)]
    project: ProjectFlag,
    /// Send standard input to the command
    #[arg(long, short)]
    interactive: bool,
    /// Allocate a terminal for the command
    #[arg(long, short)]
    tty: bool,
    /// Run it in a new container of the job, which is removed afterwards
    #[arg(long)]
    new: bool,
    /// With --new: let it write to the files of a database that a service runs on
    #[arg(long, requires = "new")]
    write: bool,
    /// Set an environment variable; without a value, to the one it has here. Repeat for more
    #[arg(long, short, value_name = "NAME[=VALUE]", value_parser = variable)]
    env: Vec<String>,
    /// Run it as this user, by name or number [default: the task's]
    #[arg(long, short, value_name = "USER[:GROUP]", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Run it in this directory [default: the task's]
    #[arg(long, short, value_name = "DIR", value_parser = NonEmptyStringValueParser::new())]
    workdir: Option<String>,
    /// The task, if the job has several
    #[arg(long, value_name = "TASK")]
    task: Option<TaskName>,
    /// The command
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    command: Vec<String>,
}

/// Reads a value of `--env` as NAME=VALUE.
fn variable(text: &str) -> Result<String, String> {
    match text.find('=') {
        Some(0) => Err("the name is missing; use NAME=VALUE".to_owned()),
        Some(_) => Ok(text.to_owned()),
        None => match std::env::var(text) {
            Ok(value) => Ok(format!("{text}={value}")),
            Err(error) => Err(format!("{error}; export it, or use NAME=VALUE")),
        },
    }
}

/// The query for a new container.
#[derive(Serialize)]
struct NewContainerQuery {
    #[serde(flatten)]
    query: Exec,
    #[serde(flatten)]
    replica: ExecReplica,
}

pub(crate) async fn run(args: ExecArgs, context: &Context) -> Outcome {
    let job = args.target.job.id(&args.project)?;
    let terminal = args.tty && std::io::stdout().is_terminal();
    let size = if terminal { crossterm::terminal::size().ok() } else { None };
    let query = Exec {
        command: args.command.clone(),
        task: args.task.as_ref().map(ToString::to_string),
        tty: args.tty,
        stdin: args.interactive,
        columns: size.map(|(columns, _)| u32::from(columns)),
        rows: size.map(|(_, rows)| u32::from(rows)),
        env: args.env,
        user: args.user,
        workdir: args.workdir,
    };
    let socket = if args.new {
        let replica = ExecReplica {
            project: Some(job.project.to_string()),
            index: args.target.index,
            write: args.write,
        };
        let query = NewContainerQuery { query, replica };
        socket::connect(["jobs", job.name.as_str(), "exec"], &query, context).await?
    } else {
        let id = running_allocation(&job, args.target.index, context).await?;
        socket::connect(["allocations", &id, "exec"], &query, context).await?
    };
    let raw = RawModeGuard::begin(args.tty && args.interactive && std::io::stdin().is_terminal())?;
    let ended = relay(socket, args.interactive, terminal, context).await;
    drop(raw);
    let ended = ended?;
    match ended {
        ExecExit { code: Some(code), .. } => Ok(Exit(u8::try_from(code).unwrap_or(255))),
        ExecExit { error, .. } => {
            let why = error.unwrap_or_else(|| "connection closed without an exit code".to_owned());
            Err(Failure::failed(format!("{job}: {why}")))
        }
    }
}

/// The ID of the allocation to use, which must be running.
pub(super) async fn running_allocation(
    job: &JobId,
    index: Option<u32>,
    context: &Context,
) -> Result<String, Failure> {
    let (state, id) = find_allocation(job, index, context).await?;
    if matches!(
        state,
        AllocationState::Running | AllocationState::Stopping | AllocationState::Starting
    ) {
        return Ok(id);
    }
    let name = index.map_or_else(|| job.to_string(), |index| format!("{job}.{index}"));
    let failure = Failure::new(Exit::REFUSED, format!("{name} is {state}, not running"));
    Err(failure.hint(format!("orch status {job}")))
}

/// The state and ID of the allocation to use.
pub(super) async fn find_allocation(
    job: &JobId,
    index: Option<u32>,
    context: &Context,
) -> Result<(AllocationState, String), Failure> {
    let query = ListAllocations {
        project: Some(job.project.to_string()),
        job: Some(job.name.to_string()),
        consistency: context.consistency,
        ..ListAllocations::default()
    };
    let call = ApiCall::get(["allocations"]).query(&query).hint("orch status");
    let mut rows: Vec<AllocationRow> = context.client.list(call).await?;
    rows.retain(|row| index.is_none_or(|index| index == row.index));
    let name = index.map_or_else(|| job.to_string(), |index| format!("{job}.{index}"));
    let waits = rows.first().map(|row| row.state.clone());
    // Running allocations first; of two for the same replica, the newer one.
    let newest = |row: &AllocationRow| row.id.clone().map(|id| (id.len(), id));
    rows.retain(|row| row.id.is_some());
    rows.sort_by_key(|row| {
        (row.state != AllocationState::Running, row.index, std::cmp::Reverse(newest(row)))
    });
    match (rows.into_iter().find_map(|row| Some((row.state, row.id?))), waits) {
        (Some(found), _) => Ok(found),
        (None, Some(state)) => {
            let failure = Failure::new(Exit::REFUSED, format!("{name} is {state}, not placed"));
            Err(failure.hint(format!("orch status {job}")))
        }
        (None, None) => {
            let failure = Failure::new(Exit::NOT_FOUND, format!("replica {name} not found"));
            Err(failure.hint(format!("orch ps {job}")))
        }
    }
}

/// Forwards input, output and signals until the command has exited.
async fn relay(
    socket: WebSocketStream<Connection>,
    interactive: bool,
    terminal: bool,
    context: &Context,
) -> Result<ExecExit, Failure> {
    let (mut sink, mut stream) = socket.split();
    let mut input = if interactive { Some(read_input()) } else { None };
    let watch = |kind| {
        signal(kind).map_err(|error| Failure::failed(format!("can't handle signals: {error}")))
    };
    let mut resized = watch(SignalKind::window_change())?;
    let mut interrupted = watch(SignalKind::interrupt())?;
    // Handled so that the terminal is restored.
    let mut ended = watch(SignalKind::terminate())?;
    let mut hung_up = watch(SignalKind::hangup())?;
    let mut interrupts = 0;
    let broke = |error: WsError| Failure::failed(format!("connection lost: {error}"));
    let (controls, mut to_say) = mpsc::unbounded_channel();
    // Independent of each other: a command whose output is not read may stop reading its input.
    let say = async {
        loop {
            let message = tokio::select! {
                Some(message) = to_say.recv() => message,
                piece = next_input(&mut input) => match piece {
                    Some(piece) => frame(exec_channel::STDIN, &piece),
                    None => {
                        input = None;
                        frame(exec_channel::STDIN, b"")
                    }
                },
            };
            match sink.send(message).await {
                Ok(()) => {}
                // The last output of the command may still arrive.
                Err(WsError::ConnectionClosed | WsError::AlreadyClosed | WsError::Io(_)) => {
                    return std::future::pending().await;
                }
                Err(error) => return broke(error),
            }
        }
    };
    let receiving = async {
        loop {
            let message = tokio::select! {
                message = stream.next() => match message {
                    Some(Ok(Message::Binary(bytes))) => {
                        if let Some(exit) = show(&bytes, context)? {
                            return Ok(exit);
                        }
                        continue;
                    }
                    Some(Ok(Message::Close(_))) | None => return Ok(ExecExit::default()),
                    Some(Ok(_)) => continue,
                    Some(Err(error)) => return Err(broke(error)),
                },
                _ = resized.recv(), if terminal => match crossterm::terminal::size() {
                    Ok((columns, rows)) => {
                        let size = TerminalSize { columns: columns.into(), rows: rows.into() };
                        control(&ExecControl { resize: Some(size), ..ExecControl::default() })
                    }
                    Err(_) => continue,
                },
                // With a raw terminal, the command gets the key itself.
                _ = interrupted.recv() => {
                    interrupts += 1;
                    if interrupts > 1 {
                        let what = "disconnected; the command was stopped";
                        return Err(Failure::new(Exit::INTERRUPTED, what));
                    }
                    let signal = Some(Signal::INT.as_raw());
                    control(&ExecControl { signal, ..ExecControl::default() })
                },
                _ = ended.recv() => return Err(Failure::new(Exit(143), "terminated")),
                _ = hung_up.recv() => return Err(Failure::new(Exit(129), "terminal closed")),
            };
            // The receiver lives as long as this loop.
            let _ = controls.send(message);
        }
    };
    tokio::select! {
        exit = receiving => exit,
        failure = say => Err(failure),
    }
}

/// Prints the command's output; returns its exit once it has exited.
fn show(message: &[u8], context: &Context) -> Result<Option<ExecExit>, Failure> {
    let Some((channel, bytes)) = message.split_first() else { return Ok(None) };
    match *channel {
        exec_channel::STDOUT => context.output.bytes(bytes)?,
        exec_channel::STDERR => output::error_bytes(bytes),
        exec_channel::EXIT => {
            let exit = serde_json::from_slice(bytes).map_err(|error| {
                Failure::failed(format!("the server sent an invalid exit code: {error}"))
            })?;
            return Ok(Some(exit));
        }
        _ => {}
    }
    Ok(None)
}

fn control(control: &impl Serialize) -> Message {
    // The struct holds only numbers, which always encode.
    frame(exec_channel::CONTROL, &serde_json::to_vec(control).unwrap_or_default())
}

/// Reads standard input in a separate thread: a blocking read can't be cancelled and must not delay
/// the exit.
fn read_input() -> mpsc::Receiver<Vec<u8>> {
    let (send, receive) = mpsc::channel(INPUT_QUEUE_LEN);
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        let mut buffer = vec![0; INPUT_BYTES];
        while let Ok(read) = stdin.read(&mut buffer) {
            let piece = buffer.get(..read).unwrap_or_default().to_vec();
            if read == 0 || send.blocking_send(piece).is_err() {
                break;
            }
        }
    });
    receive
}

async fn next_input(input: &mut Option<mpsc::Receiver<Vec<u8>>>) -> Option<Vec<u8>> {
    match input {
        Some(input) => input.recv().await,
        None => std::future::pending().await,
    }
}

/// Raw mode of the terminal, until this is dropped.
struct RawModeGuard(bool);

impl RawModeGuard {
    fn begin(wanted: bool) -> Result<Self, Failure> {
        if wanted {
            crossterm::terminal::enable_raw_mode()
                .map_err(|error| Failure::failed(format!("can't set raw mode: {error}")))?;
        }
        Ok(Self(wanted))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        if self.0 {
            // Errors can't be handled here.
            let _ = crossterm::terminal::disable_raw_mode();
        }
    }
}
