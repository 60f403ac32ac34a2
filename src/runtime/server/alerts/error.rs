//! The errors of alerting and recording rules. The state keeps their texts as a rule's health.

use super::template::TemplateSyntaxError;
use crate::consensus::ProposeError;
use crate::limits::{ALERT_BYTES_MAX, ALERTS_MAX, RECORDED_SERIES_MAX};
use crate::model::time::Millis;
use crate::queries::MetricsQueryError;
use crate::series::promql::QueryError;
use crate::series::{BatchError, BudgetError, SeriesError};

/// Why a rule can't be evaluated, or its results can't be stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error(transparent)]
    Read(#[from] MetricsQueryError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error(transparent)]
    Template(#[from] TemplateSyntaxError),
    #[error("the query returns a range or a string")]
    NotAVector,
    #[error("{count} series exceed the limit of {limit}; aggregate the expression")]
    TooManySeries { count: usize, limit: usize },
    #[error("the query has too many series")]
    TemplateQueryTooLarge,
    #[error("more than {ALERTS_MAX} alerts, the limit for a project; aggregate the expression")]
    TooManyAlerts,
    #[error(
        "several series have the labels {labels} once the rule's are applied; keep a label that \
         tells them apart"
    )]
    DuplicateLabels { labels: String },
    #[error("the labels of a series exceed {ALERT_BYTES_MAX} bytes; drop some with sum without")]
    LabelsTooLong,
    #[error("the group timed out after {0}; split it, or select fewer series")]
    Timeout(Millis),
    #[error(transparent)]
    Offload(#[from] std::io::Error),
    #[error("alerts can't be stored: {0}")]
    Propose(ProposeError),
    #[error(
        "more than {RECORDED_SERIES_MAX} recorded series in this hour; aggregate the expressions"
    )]
    TooManyRecorded,
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Store(#[from] SeriesError),
    #[error("no server stores series; set --history-size")]
    NoStore,
}
