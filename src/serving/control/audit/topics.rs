//! What a change of topics puts into the audit log: never the contents of a message.

use serde_json::{Value, json};

use crate::control::audit::details::AuditDetails;
use crate::state::topics::TopicChange;

impl AuditDetails for TopicChange {
    fn audit_details(&self) -> Value {
        let (topic, mut details) = match self {
            Self::Put { topic, spec, .. } => {
                let keep = spec.keep.map(|keep| keep.to_string());
                (topic, json!({ "keep": keep, "size": spec.size, "on_full": spec.on_full }))
            }
            Self::Remove { topic } => (topic, json!({})),
            Self::Grant { topic, to, rights } => (topic, json!({ "to": to, "can": rights })),
            Self::Revoke { topic, from, rights } => (topic, json!({ "from": from, "can": rights })),
            Self::Purge { topic, from, before, filter } => {
                (topic, json!({ "from": from, "before": before, "filter": filter }))
            }
            Self::Subscribe { topic, subscription, .. }
            | Self::Unsubscribe { topic, subscription }
            | Self::Discard { topic, subscription }
            | Self::Redrive { topic, subscription, .. } => {
                (topic, json!({ "subscription": subscription.to_string() }))
            }
            Self::SetLimit { bytes } => return json!({ "size": bytes }),
            Self::Batch { .. } | Self::Maintain { .. } => return Value::Null,
        };
        details["topic"] = topic.to_string().into();
        details
    }
}
