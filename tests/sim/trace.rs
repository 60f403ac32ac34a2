//! The log of a simulation's hosts, with virtual time and the host's name: its tail is kept, and
//! shown when a seed fails.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;

use super::kernel::with_context;

/// Lines that are kept.
const TAIL_LINES: usize = 4000;

/// The last lines; clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    lines: Arc<Mutex<VecDeque<String>>>,
    /// Every line is printed at once, too.
    live: bool,
}

impl Trace {
    /// An empty trace; `live`: each line is printed at once, too.
    pub fn new(live: bool) -> Self {
        Self { live, ..Self::default() }
    }

    /// Adds a line of the simulation's own.
    pub fn log(&self, what: impl fmt::Display) {
        let line = with_context(|scene| {
            format!("{:>10.3} {:<8} {what}", scene.now.as_secs_f64(), scene.host)
        });
        self.push(line);
    }

    fn push(&self, line: String) {
        if self.live {
            println!("{line}");
        }
        let mut lines = self.lines.lock().unwrap();
        if lines.len() == TAIL_LINES {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// All that is kept.
    pub fn text(&self) -> String {
        let lines = self.lines.lock().unwrap();
        lines.iter().map(|line| format!("{line}\n")).collect()
    }

    /// A subscriber for the product's log messages on this thread, and optionally all of Raft's,
    /// which are nine in ten lines.
    pub fn subscriber(&self, with_raft: bool) -> impl tracing::Subscriber + use<> {
        let raft = if with_raft { LevelFilter::INFO } else { LevelFilter::ERROR };
        let levels = Targets::new().with_default(LevelFilter::INFO).with_target("openraft", raft);
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_timer(VirtualTime)
            .with_writer(self.clone());
        tracing_subscriber::registry().with(levels).with(lines)
    }
}

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        with_context(|scene| write!(w, "{:>10.3} {:<8}", scene.now.as_secs_f64(), scene.host))
    }
}

impl<'a> MakeWriter<'a> for Trace {
    type Writer = TraceLine;

    fn make_writer(&'a self) -> TraceLine {
        TraceLine { trace: self.clone(), bytes: Vec::new() }
    }
}

/// One message.
pub struct TraceLine {
    trace: Trace,
    bytes: Vec<u8>,
}

impl Write for TraceLine {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for TraceLine {
    fn drop(&mut self) {
        let text = String::from_utf8_lossy(&self.bytes);
        self.trace.push(text.trim_end().to_owned());
    }
}
