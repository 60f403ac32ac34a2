//! Threads for long computations and work on files.
//!
//! The work is boxed, because tokio compiles a hundred functions for each type of task.

use std::any::Any;
use std::io;

use futures::future::{BoxFuture, select};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// Where long computations run, so that they don't block other tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Offload {
    /// On their own threads.
    #[default]
    Threads,
    /// On the calling thread: a simulation has only one, so that its seed determines everything.
    Inline,
}

impl Offload {
    /// Runs `work` to its end.
    ///
    /// # Errors
    /// It panicked, or the process is stopping.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        if self == Self::Inline {
            return Ok(work());
        }
        let result = spawn_blocking(Box::new(move || Box::new(work()))).await;
        let result = result.map_err(io::Error::other)?.downcast();
        result.map(|result| *result).map_err(|_| io::Error::other("a result of another type"))
    }

    /// Runs `work` on the items of a channel: on a thread as they arrive, inline once all are there.
    ///
    /// # Errors
    /// It panicked, or the process is stopping.
    pub async fn consume<I: Send + 'static, T: Send + 'static>(
        self,
        mut items: mpsc::Receiver<I>,
        work: impl FnOnce(&mut dyn Iterator<Item = I>) -> T + Send + 'static,
    ) -> io::Result<T> {
        if self == Self::Threads {
            return self.run(move || work(&mut std::iter::from_fn(|| items.blocking_recv()))).await;
        }
        let mut all = Vec::new();
        while let Some(item) = items.recv().await {
            all.push(item);
        }
        Ok(work(&mut all.into_iter()))
    }

    /// Runs `work` on a thread with timers and sockets of its own, so that no other task delays it.
    /// It ends when the returned future is dropped.
    ///
    /// # Errors
    /// The thread can't start, or `work` panicked.
    pub async fn run_isolated(
        self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        if self == Self::Inline {
            work.await;
            return Ok(());
        }
        let (_awaited, dropped) = oneshot::channel::<()>();
        let isolated = move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(select(Box::pin(work), dropped));
            // A lookup of a name may still wait.
            runtime.shutdown_background();
            Ok(())
        };
        self.run(isolated).await?
    }

    /// Starts work that sometimes waits for other tasks.
    pub fn spawn<T: Send + 'static>(
        self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.spawn_boxed(Box::pin(work))
    }

    #[expect(clippy::disallowed_methods, reason = "the simulation uses `Inline`")]
    fn spawn_boxed<T: Send + 'static>(self, work: BoxFuture<'static, T>) -> JoinHandle<T> {
        match self {
            Self::Threads => {
                let runtime = Handle::current();
                tokio::task::spawn_blocking(move || runtime.block_on(work))
            }
            Self::Inline => tokio::spawn(work),
        }
    }
}

type AnyResult = Box<dyn Any + Send>;

#[expect(clippy::disallowed_methods, reason = "the simulation uses `Inline`")]
fn spawn_blocking(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    tokio::task::spawn_blocking(work)
}
