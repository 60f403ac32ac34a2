//! What the command line and the benchmarks exchange, so that neither builds on the other.

use reqwest::Client;
use reqwest::header::HeaderValue;

use crate::clock::SharedClock;

/// How to reach the API of the cluster under test.
#[derive(Debug, Clone)]
pub struct BenchApi {
    /// Address of a server, for example `http://127.0.0.1:7400`.
    pub addr: String,
    /// An HTTP client that trusts the server's certificate.
    pub http: Client,
    /// `Authorization` of requests to it.
    pub bearer: Option<HeaderValue>,
}

/// Formats rows of cells below their headers.
type TableFormatter<'a> = &'a dyn Fn(&[&str], Vec<Vec<String>>) -> String;

/// What a benchmark gets from the command line.
pub struct BenchContext<'a> {
    /// The servers in `--addr`.
    pub servers: Vec<BenchApi>,
    pub clock: SharedClock,
    /// Prints a line of progress.
    pub note: fn(&str),
    pub format_table: TableFormatter<'a>,
}

impl BenchContext<'_> {
    /// Formats a table like those of all other commands.
    pub fn table(&self, headers: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
        (self.format_table)(headers, rows.collect())
    }
}

/// The results of a benchmark.
#[derive(Debug)]
pub struct BenchOutput {
    /// For `-o json` and `-o yaml`.
    pub value: serde_json::Value,
    /// The same as text; none if nothing was measured.
    pub text: Option<String>,
}

/// Why a benchmark has no results.
#[derive(Debug)]
pub enum BenchFailure {
    /// Its flags are not valid.
    Usage(String),
    /// It could not be set up or finished.
    Failed(String),
}
