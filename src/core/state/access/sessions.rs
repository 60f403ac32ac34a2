//! The sessions of browsers that have logged out. Open ones are not stored, so that the console can
//! be used while the cluster has no leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::AccessTable;
use crate::limits::{API_TOKENS_MAX, ENDED_SESSIONS_KEPT};
use crate::model::access::BrowserSession;
use crate::model::name::TokenName;
use crate::model::time::Timestamp;
use crate::state::{Rejected, RejectedCode};

/// The ended sessions of one token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedSessions {
    /// This one and all older ones have ended, so that forgetting a session does not bring it back.
    up_to: Option<BrowserSession>,
    later: BTreeSet<BrowserSession>,
}

impl AccessTable {
    /// Whether a session of a token has logged out.
    pub fn has_logged_out(&self, token: &TokenName, session: BrowserSession) -> bool {
        self.ended_sessions
            .get(token)
            .is_some_and(|ended| Some(session) <= ended.up_to || ended.later.contains(&session))
    }

    pub(super) fn end_session(
        &mut self,
        token: &TokenName,
        session: BrowserSession,
        now: Timestamp,
    ) -> Result<(), Rejected> {
        let mut all = self.ended_sessions.clone();
        for (name, ended) in &self.ended_sessions {
            if ended.later.last().is_none_or(|newest| newest.has_expired(now)) {
                all.remove(name);
            }
        }
        if all.len() >= API_TOKENS_MAX && !all.contains_key(token) {
            let message = format!("{API_TOKENS_MAX} tokens have ended sessions, the limit");
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        let ended = Arc::make_mut(all.entry(token.clone()).or_default());
        if Some(session) > ended.up_to {
            ended.later.insert(session);
        }
        if ended.later.len() > ENDED_SESSIONS_KEPT {
            ended.up_to = ended.later.pop_first();
        }
        self.ended_sessions = all;
        Ok(())
    }
}
