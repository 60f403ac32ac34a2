//! The log of servers, agents and proxies: its levels, and its form for a terminal or systemd's journal.

use std::fmt;
use std::io::IsTerminal as _;

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, reload};

use super::escapes::is_harmful;
use super::failure::Failure;

/// Levels without `--log`. Of calls to Raft that fail because it has stopped, as at each shutdown, the
/// callers say what matters.
pub(super) const USUAL: &str = "info,openraft=error,openraft::raft::raft_inner=off,\
                                openraft::raft::stream_append=off,sled=warn,h2=warn,\
                                hyper=warn,tonic=warn,tower=warn";

/// Changes the levels of the running log.
pub(super) type Levels = reload::Handle<EnvFilter, Registry>;

/// Parses the value of `--log`.
pub(super) fn filter(levels: &str) -> Result<EnvFilter, Failure> {
    EnvFilter::try_new(by_package(levels)).map_err(|error| {
        Failure::usage(format!("--log or ORCH_LOG is {levels:?}: {error}"))
            .hint("a level like info, or levels by module like warn,orch::agent=debug")
    })
}

/// Starts the log, on stderr.
pub(super) fn start(filter: EnvFilter) -> Levels {
    let (filter, levels) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer()
        .fmt_fields(EscapedFields)
        .with_writer(std::io::stderr)
        // It would go to the same closed stderr, and end the thread that logs.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    let log = tracing_subscriber::registry().with(filter);
    match is_journal() {
        true => log.with(lines.without_time().map_event_format(WithPriority)).init(),
        false => log.with(lines).init(),
    }
    levels
}

/// Whether stderr is systemd's journal. Children inherit the variable, so it names the stream.
pub(super) fn is_journal() -> bool {
    let stream =
        rustix::fs::fstat(std::io::stderr()).map(|own| format!("{}:{}", own.st_dev, own.st_ino));
    stream.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
}

/// The beginning of a line from which the journal takes its priority.
pub(super) fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Writes messages and fields with escapes for line breaks and control characters, so that the text
/// of others can neither begin a line of the log nor control a terminal.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut line: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        text.chars().try_for_each(|c| match c == '\n' || is_harmful(c) {
            true => write!(line, "{}", c.escape_default()),
            false => line.write_char(c),
        })
    }
}

struct WithPriority<F>(F);

impl<S, N, F> FormatEvent<S, N> for WithPriority<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        line.write_str(priority(*event.metadata().level()))?;
        self.0.format_event(context, line, event)
    }
}

/// Translates module names like `orch::agent` to those of the packages, `orch_agent`.
fn by_package(filter: &str) -> String {
    let shared = ["archive", "clock", "fault", "net", "observe"];
    let filter = shared.iter().fold(filter.to_owned(), |filter, module| {
        filter.replace(&format!("orch::{module}"), &format!("orch_ground::{module}"))
    });
    filter.replace("orch::", "orch_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_s_parts_are_named_by_module() {
        assert_eq!(
            by_package("warn,orch::agent::docker=debug,orch::net=trace,orch=info"),
            "warn,orch_agent::docker=debug,orch_ground::net=trace,orch=info"
        );
        // The names above depend on it.
        assert!(module_path!().starts_with("orch_cli::logging"));
    }

    #[test]
    fn an_event_is_one_line_without_control_characters() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).fmt_fields(EscapedFields);
        let text = "a\nb\r\u{1b}[2J\u{9b}\u{7f}\u{202e}\u{e9}";
        tracing::subscriber::with_default(log.with_writer(file.reopen().unwrap()).finish(), || {
            let _span = tracing::info_span!("span", %text).entered();
            tracing::warn!(shown = %text, quoted = text, "{text}");
        });
        let written = std::fs::read_to_string(file.path()).unwrap();
        assert!(written.lines().count() == 1 && !written.contains(is_harmful), "{written:?}");
        assert_eq!(written.matches("a\\nb\\r").count(), 4, "{written:?}");
    }
}
