//! Ends a benchmark on a signal, so that it can remove what it has created.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

use crate::error::BenchError;

/// Waits for SIGINT or SIGTERM. From its first poll on, they no longer end the process.
pub(crate) async fn interrupted() {
    let interrupt = tokio::signal::ctrl_c();
    match signal(SignalKind::terminate()) {
        Ok(mut terminate) => tokio::select! {
            _ = interrupt => {}
            _ = terminate.recv() => {}
        },
        Err(_) => drop(interrupt.await),
    }
}

/// Tells a benchmark to end after its current requests. A request that was dropped instead could
/// still create something after the removal.
#[derive(Clone, Default)]
pub(crate) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Fails after a signal.
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        if self.0.load(Ordering::Relaxed) { Err(BenchError::Interrupted) } else { Ok(()) }
    }

    /// Runs `work`, and then `remove` in any case. A second signal ends both at once; the error then
    /// has the `name` of what may be left.
    pub(crate) async fn run<T>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, BenchError>>,
        remove: impl Future<Output = Result<(), BenchError>>,
    ) -> Result<T, BenchError> {
        let left = |reason: String| BenchError::NotRemoved { name: name.to_owned(), reason };
        let signals = async {
            interrupted().await;
            self.0.store(true, Ordering::Relaxed);
            interrupted().await;
        };
        let (outcome, removed) = tokio::select! {
            biased;
            () = signals => return Err(left("interrupted twice".to_owned())),
            both = async { (work.await, remove.await) } => both,
        };
        let Err(not_removed) = removed else { return outcome };
        match outcome {
            Ok(_) | Err(BenchError::Interrupted) => Err(left(not_removed.to_string())),
            Err(error) => Err(left(error.to_string())),
        }
    }
}
