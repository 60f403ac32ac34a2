//! Terminals of commands.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{Mode, OFlags};
use rustix::pty::OpenptFlags;
use rustix::termios::Winsize;

/// Opens a terminal: its controlling side, and the other one.
///
/// # Errors
/// If the host has no more terminals.
pub(super) fn open(columns: u16, rows: u16) -> io::Result<(OwnedFd, OwnedFd)> {
    let near = rustix::pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    rustix::pty::grantpt(&near)?;
    rustix::pty::unlockpt(&near)?;
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let far = rustix::fs::open(rustix::pty::ptsname(&near, Vec::new())?, flags, Mode::empty())?;
    if columns > 0 && rows > 0 {
        resize(&near, columns, rows)?;
    }
    Ok((near, far))
}

/// Changes the size, which the kernel signals to the command.
///
/// # Errors
/// If the terminal is closed.
pub(super) fn resize(near: &impl std::os::fd::AsFd, columns: u16, rows: u16) -> io::Result<()> {
    let size = Winsize { ws_col: columns, ws_row: rows, ws_xpixel: 0, ws_ypixel: 0 };
    Ok(rustix::termios::tcsetwinsize(near, size)?)
}

/// Makes a terminal the controlling one of this process, and its output. No other process can do that.
///
/// # Errors
/// If the terminal is closed.
pub(super) fn take(far: &OwnedFd) -> io::Result<()> {
    rustix::process::setsid()?;
    rustix::process::ioctl_tiocsctty(far)?;
    rustix::stdio::dup2_stdout(far)?;
    Ok(rustix::stdio::dup2_stderr(far)?)
}
