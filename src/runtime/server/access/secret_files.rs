//! Follows a server's files with secrets: declares the token of `--admin-token-file`, and reports
//! files that have become invalid.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::auth::config::Config;
use crate::auth::members::MemberConnections;
use crate::auth::shared_secret::SecretFileError;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, ProposeError};
use crate::state::access::AccessChange;
use crate::state::{Command, Rejected};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the metrics drop agents and proxies that are gone.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// Why a file with a secret is invalid, or its token can't be declared.
#[derive(Debug, thiserror::Error)]
enum DeclaredSecretError {
    #[error(transparent)]
    File(#[from] SecretFileError),
    #[error("--admin-token-file: {0}")]
    Rejected(#[from] Rejected),
    #[error("--admin-token-file: {0}")]
    Propose(#[from] ProposeError),
}

/// Only runs on a server with such files.
#[derive(Debug)]
pub struct SecretFilesController {
    pub consensus: Consensus,
    pub config: Config,
    pub connections: MemberConnections,
}

impl Controller for SecretFilesController {
    const NAME: &'static str = "secret-files";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut views = self.consensus.views();
            if views.wait_for(|view| view.state.access().signer().is_some()).await.is_err() {
                return Ok(());
            }
            let mut logged = None;
            let mut pruned = Instant::now();
            loop {
                let declared = self.declare_token().await;
                let checked = self.config.check_secret_files().map_err(DeclaredSecretError::File);
                let warning = match checked.and(declared) {
                    Ok(warning) => {
                        context.recovered();
                        warning.map(str::to_owned)
                    }
                    Err(error) => {
                        context.failed(&error);
                        Some(error.to_string())
                    }
                };
                if warning != logged {
                    if let Some(warning) = &warning {
                        tracing::warn!("{warning}");
                    }
                    logged = warning;
                }
                if self.config.agent_secret.is_some() && pruned.elapsed() >= PRUNE_INTERVAL {
                    let view = views.borrow().clone();
                    self.connections.retain_expiries(|one| view.state.node_state_of(one).is_some());
                    pruned = Instant::now();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

impl SecretFilesController {
    /// Declares the file's token if it is new. Returns a warning if it is no longer valid.
    async fn declare_token(&self) -> Result<Option<&'static str>, DeclaredSecretError> {
        let Some(digest) = self.config.admin_token_digest()? else { return Ok(None) };
        let view = self.consensus.views().borrow().clone();
        let access = view.state.access();
        if access.was_declared(&digest) {
            return Ok(access.token_of(&digest).is_none().then_some(
                "--admin-token-file: the token was revoked or replaced; for a valid one, write a \
                 new secret into the file",
            ));
        }
        access.check_declared_token(&digest)?;
        let command = Command::ChangeAccess(Box::new(AccessChange::DeclareToken { digest }));
        self.consensus.propose(command.into()).await?;
        Ok(None)
    }
}
