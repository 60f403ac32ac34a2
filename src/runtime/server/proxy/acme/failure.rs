//! Why an attempt has failed, and the pause before the next one.

use crate::consensus::ProposeError;
use crate::env::root_cause;
use crate::model::time::Millis;

pub(super) const HOUR: u64 = 60 * 60 * 1000;

/// Why an attempt has ended without a certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    /// A fault that may pass by itself.
    #[error("{0}")]
    Unavailable(String),
    /// The authority refuses the request.
    #[error("{0}")]
    Refused(String),
    /// The authority does not accept the account any more.
    #[error("{0}")]
    AccountLost(String),
    /// The authority has sent `Retry-After`.
    #[error("{0}")]
    Deferred(String, Millis),
}

impl OrderError {
    /// The pause after this error, which follows `before` others.
    pub(super) fn pause(&self, before: u32) -> Millis {
        let doubled = |first: u64, max: u64| (first << before.min(20)).min(max);
        let short = doubled(5000, 6 * HOUR);
        Millis(match self {
            Self::Unavailable(_) => short,
            // Let's Encrypt allows five failed validations an hour.
            Self::Refused(_) | Self::AccountLost(_) => doubled(HOUR / 12, 24 * HOUR),
            // Its longest limit is for a week.
            Self::Deferred(_, asked) => asked.0.clamp(short, 7 * 24 * HOUR),
        })
    }
}

pub(super) fn unavailable(error: impl std::fmt::Display) -> OrderError {
    OrderError::Unavailable(error.to_string())
}

impl From<ProposeError> for OrderError {
    fn from(error: ProposeError) -> Self {
        Self::Unavailable(format!("can't store the result: {error}"))
    }
}

impl From<instant_acme::Error> for OrderError {
    fn from(error: instant_acme::Error) -> Self {
        let problem = match error {
            instant_acme::Error::Api(problem) => problem,
            instant_acme::Error::Json(error) => {
                return Self::Unavailable(format!("the authority's response is not ACME: {error}"));
            }
            // The outer errors only say that a request has failed.
            other => return Self::Unavailable(root_cause(&other)),
        };
        let text = problem.to_string();
        match problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()) {
            Some("accountDoesNotExist") => Self::AccountLost(text),
            // RFC 8555 has no type of its own for this.
            Some("unauthorized") if text.contains("deactivated") => Self::AccountLost(text),
            Some("badNonce" | "serverInternal") => Self::Unavailable(text),
            _ => Self::Refused(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pause_grows_up_to_a_limit() {
        let seconds = |error: OrderError| [0, 1, 3, u32::MAX].map(|n| error.pause(n).0 / 1000);
        let deferred = |millis| OrderError::Deferred(String::new(), Millis(millis));
        assert_eq!(seconds(unavailable("")), [5, 10, 40, 21_600]);
        assert_eq!(seconds(OrderError::Refused(String::new())), [300, 600, 2400, 86_400]);
        assert_eq!(seconds(deferred(20_000)), [20, 20, 40, 21_600]);
        assert_eq!(seconds(deferred(24 * HOUR)), [86_400; 4]);
        assert_eq!(seconds(deferred(u64::MAX)), [604_800; 4]);
    }
}
