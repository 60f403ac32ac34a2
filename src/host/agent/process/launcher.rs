//! Starts a command beside a task. This binary runs first, to [reset](super::inherited) its process and
//! take the terminal, and then becomes the command.
//!
//! Its standard input is a socket. It receives the command's own input there, then the [`LaunchRequest`], and
//! answers only if it fails. So no check or command needs the disk.

use std::fs;
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::FileType;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use super::files::ExecEnv;
use super::{cgroup, inherited, terminal};
use crate::rpc;

/// The hidden subcommand that runs a launcher.
const SUBCOMMAND: &str = "process-launch";
/// Maximum size of a launcher's error. Internal.
const ERROR_BYTES_MAX: u64 = 16 << 10;

/// An instruction for a launcher.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LaunchRequest {
    pub(super) command: ExecEnv,
    /// Whether its input is a terminal, which then gets its output too.
    pub(super) on_terminal: bool,
    /// The control groups to join, if they exist.
    pub(super) cgroups: Vec<PathBuf>,
}

impl LaunchRequest {
    /// The command that starts a launcher, and the socket on which to [`send`](Self::send) to it.
    pub(super) fn prepare(program: &Path, input: &OwnedFd) -> io::Result<(Command, UnixStream)> {
        let (near, far) = UnixStream::pair()?;
        let input = [input.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&input));
        rustix::net::sendmsg(&near, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        let mut command = Command::new(program);
        command.arg(SUBCOMMAND).env_clear().stdin(OwnedFd::from(far));
        Ok((command, near))
    }

    /// Returns when the launcher has become the command.
    ///
    /// # Errors
    /// If the command did not start.
    pub(super) async fn send(&self, socket: UnixStream) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        let mut socket = tokio::net::UnixStream::from_std(socket)?;
        socket.write_all(&rpc::pack(self).map_err(io::Error::other)?).await?;
        socket.shutdown().await?;
        let mut error = String::new();
        socket.take(ERROR_BYTES_MAX).read_to_string(&mut error).await?;
        if error.is_empty() { Ok(()) } else { Err(io::Error::other(error)) }
    }
}

/// Becomes the command that the agent sends; returns only if that fails.
pub fn launch() {
    inherited::reset();
    // Closed when the command starts.
    let Ok(mut socket) = io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from) else {
        return;
    };
    let Err(error) = become_command(&mut socket);
    let _ = socket.write_all(error.to_string().as_bytes());
}

fn become_command(socket: &mut UnixStream) -> io::Result<std::convert::Infallible> {
    let input = receive_input(socket)?;
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes)?;
    let launch: LaunchRequest = rpc::unpack(&bytes).map_err(io::Error::other)?;
    rustix::stdio::dup2_stdin(&input)?;
    if launch.on_terminal {
        terminal::take(&input)?;
    }
    let _ = cgroup::enter(&launch.cgroups);
    let _ = fs::write(inherited::OOM_SCORE_ADJ, "0");
    let mut command =
        launch.command.command().ok_or_else(|| io::Error::other("the command is empty"))?;
    // Its user can open /dev/stdout only if the pipe is that user's.
    for stream in [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()] {
        let is_pipe = FileType::from_raw_mode(rustix::fs::fstat(stream)?.st_mode) == FileType::Fifo;
        if is_pipe && let Some((uid, gid)) = launch.command.ids {
            let _ = std::os::unix::fs::fchown(stream, Some(uid), Some(gid));
        }
    }
    let error = launch.command.become_user().err().unwrap_or_else(|| command.exec());
    Err(io::Error::other(format!("{}: {error}", command.get_program().display())))
}

fn receive_input(socket: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let data = &mut [IoSliceMut::new(&mut byte)];
    rustix::net::recvmsg(socket, data, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let input = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    input.ok_or_else(|| io::Error::other("the command has no input"))
}
