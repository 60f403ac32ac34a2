//! Logs the errors with which the proxy itself answers, at a bounded rate.

use std::collections::BTreeMap;
use std::net::IpAddr;

use parking_lot::Mutex;

const PERIOD_MS: u64 = 10_000;
/// Lines for each status in a period: a scanner's 404s must not hide a 502.
const LINES_PER_PERIOD: u32 = 10;
/// Causes quote the host and path of a request.
const CAUSE_BYTES: usize = 500;

#[derive(Debug, Default)]
pub(super) struct ErrorLog(Mutex<BTreeMap<u16, LogBudget>>);

#[derive(Debug, Default)]
struct LogBudget {
    period: u64,
    lines: u32,
    /// Errors without a line since the last line.
    omitted: u64,
}

impl ErrorLog {
    pub(super) fn record(&self, now: u64, client: IpAddr, status: u16, cause: &str) {
        let Some(omitted) = self.admit(now, status) else { return };
        let omitted = Some(omitted).filter(|omitted| *omitted > 0);
        let cause = &cause[..cause.floor_char_boundary(CAUSE_BYTES)];
        if status >= 500 {
            tracing::warn!(status, %client, cause, omitted, "the proxy answered with an error");
        } else {
            tracing::info!(status, %client, cause, omitted, "the proxy refused a request");
        }
    }

    /// The number of errors omitted before this one; none if this one is omitted too.
    fn admit(&self, now: u64, status: u16) -> Option<u64> {
        let mut budgets = self.0.lock();
        let budget = budgets.entry(status).or_default();
        if budget.period < now / PERIOD_MS {
            (budget.period, budget.lines) = (now / PERIOD_MS, 0);
        }
        if budget.lines == LINES_PER_PERIOD {
            budget.omitted += 1;
            return None;
        }
        budget.lines += 1;
        Some(std::mem::take(&mut budget.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_status_has_its_own_rate_and_omitted_lines_are_counted() {
        let log = ErrorLog::default();
        assert_eq!((0..1000).filter_map(|now| log.admit(now, 404)).count(), 10);
        assert_eq!(log.admit(1000, 502), Some(0));
        assert_eq!([(); 2].map(|()| log.admit(PERIOD_MS, 404)), [Some(990), Some(0)]);
    }
}
