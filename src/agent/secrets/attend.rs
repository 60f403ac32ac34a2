//! Looks after a running task: renews the token of its job, and passes on changed secrets with a
//! signal.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tokio::sync::watch;

use super::Secrets;
use super::begin::{GENERATION, VALUES, files, kept, value, write_identity};
use super::memory::write;
use crate::agent::order::TaskKey;
use crate::agent::runtime::{Runtime, RuntimeError};
use crate::model::configuration::OnChange;
use crate::model::secret::TaskSecrets;
use crate::rpc::v1::SecretValues;

/// Pause after a failure.
const AGAIN: Duration = Duration::from_secs(5);

fn failed(error: io::Error) -> RuntimeError {
    RuntimeError::Failed(error.to_string())
}

impl Secrets {
    /// Runs until it is dropped. `generation` is that of the task's order, which a change of a
    /// secret raises.
    pub(crate) async fn attend(
        self,
        (key, secrets): (TaskKey, TaskSecrets),
        (runtime, handle): (Arc<dyn Runtime>, String),
        mut generation: watch::Receiver<u64>,
    ) {
        // An adopted container has none of these files.
        if !self.dir(&key).exists() {
            return;
        }
        let renewing = async {
            let mut is_told = false;
            loop {
                let renewed = self.renew(&key).await;
                if let Some(error) = renewed.as_ref().err().filter(|_| !is_told) {
                    tracing::warn!(task = %key, %error, "can't renew the token of its job");
                }
                is_told = renewed.is_err();
                tokio::time::sleep(renewed.unwrap_or(AGAIN)).await;
            }
        };
        let following = async {
            loop {
                let now = *generation.borrow_and_update();
                if let Err(error) = self.refresh(&key, &secrets, (&*runtime, &handle), now).await {
                    tracing::warn!(task = %key, %error, "can't pass on its changed secrets");
                    tokio::time::sleep(AGAIN).await;
                } else if generation.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = renewing, if secrets.identity => {}
            () = following, if secrets.has_signals() => {}
            else => {}
        }
    }

    /// Returns when to do it again.
    async fn renew(&self, key: &TaskKey) -> Result<Duration, RuntimeError> {
        let identity = self.identity(key).await?;
        write_identity(&self.dir(key), &identity).map_err(failed)?;
        Ok(Duration::from_millis(identity.valid_ms / 3))
    }

    /// Notes the new values only after the signals, so that the next agent repeats what was not done.
    async fn refresh(
        &self,
        key: &TaskKey,
        secrets: &TaskSecrets,
        (runtime, handle): (&dyn Runtime, &str),
        generation: u64,
    ) -> Result<(), RuntimeError> {
        let (dir, generation) = (self.dir(key), generation.to_string());
        if std::fs::read_to_string(dir.join(GENERATION)).is_ok_and(|known| known == generation) {
            return Ok(());
        }
        let before: SecretValues = kept(&dir.join(VALUES)).unwrap_or_default();
        let values = self.values(key).await?;
        let mut signals = BTreeSet::new();
        for (_, path, file) in files(secrets, &dir) {
            let OnChange::Signal(signal) = &file.secret.on_change else { continue };
            let new = value(&values, &file.secret.name).map_err(failed)?;
            if value(&before, &file.secret.name).ok() != Some(new) {
                write(&path, new).map_err(failed)?;
                signals.insert(signal);
            }
        }
        for signal in signals {
            runtime.signal(key, handle, signal).await?;
        }
        write(&dir.join(VALUES), &values.encode_to_vec()).map_err(failed)?;
        write(&dir.join(GENERATION), generation.as_bytes()).map_err(failed)
    }
}
