//! Copies the output of a step from the pipes of its warm container to a log of its own.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, poll};

use super::directory::ContainerDir;
use crate::agent::process::log::{OutputFragment, RotatingLogWriter};
use crate::clock;

pub(super) struct OutputCopier {
    /// Standard output and standard error.
    streams: [File; 2],
    /// Whether the last line of each is incomplete.
    is_in_line: [bool; 2],
    /// Has a byte when the step has succeeded. It stays there, so that the next agent finds it too.
    done: File,
    log: RotatingLogWriter,
}

impl OutputCopier {
    pub(super) fn open(container: &ContainerDir, log: &Path) -> io::Result<Self> {
        Ok(Self {
            streams: [container.reader("stdout")?, container.reader("stderr")?],
            is_in_line: [false; 2],
            done: container.reader("done")?,
            log: RotatingLogWriter::open(log)?,
        })
    }

    /// Blocks until the step has succeeded (true), or its container has ended.
    pub(super) fn run(mut self) -> bool {
        let has_succeeded = loop {
            // Before the reads, which then find all that the step has written.
            let is_done = rustix::io::ioctl_fionread(&self.done).is_ok_and(|bytes| bytes > 0);
            let copied = [self.copy(0), self.copy(1)];
            if copied.iter().flatten().any(|bytes| *bytes > 0) {
                continue;
            }
            if is_done || copied == [None, None] {
                break is_done;
            }
            let pipes = [&self.streams[0], &self.streams[1], &self.done];
            let _ = poll(&mut pipes.map(|pipe| PollFd::new(pipe, PollFlags::IN)), None);
        };
        for stream in [0, 1] {
            if self.is_in_line[stream] {
                self.write(stream, b"\n");
            }
        }
        has_succeeded
    }

    /// Copies some bytes of a stream, and returns their number; none at its end.
    fn copy(&mut self, stream: usize) -> Option<usize> {
        let mut buffer = [0; 8 << 10];
        match self.streams[stream].read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Some(0),
            Ok(0) | Err(_) => None,
            Ok(bytes) => {
                self.write(stream, &buffer[..bytes]);
                Some(bytes)
            }
        }
    }

    fn write(&mut self, stream: usize, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let line = part.strip_suffix(b"\n");
            let text = line.unwrap_or(part).to_vec();
            let more = line.is_none();
            self.is_in_line[stream] = more;
            self.log.line(clock::wall_nanos(), &OutputFragment { stderr: stream == 1, text, more });
        }
    }
}
