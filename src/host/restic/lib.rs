//! The backup worker: a child process that reads and writes one restic repository with `rustic_core`.
//! `rpc/backup` has its messages.
//!
//! That library takes no locks, only logs what it can't read or restore, and panics on damaged
//! data. So `lock` has restic's locks, and `outcome` makes each warning and panic a failure, after
//! which nothing is written. `archive` and `restore` move the data themselves, in bounded memory.
//! Everything blocks. Start at `tasks`.

mod archive;
mod backend;
mod cache;
mod cipher;
mod live;
mod lock;
mod losses;
mod messages;
mod outcome;
mod progress;
mod restore;
mod save;
mod store;
mod tasks;
mod trees;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use orch_rpc::backup::{
    RepositoryLocation, WorkerJob, WorkerMessage, WorkerReply, WorkerTask, cache_name,
};

pub use crate::restore::pack_header_ranges;
pub use crate::store::read_s3_answer;

/// Time for the removal of its lock.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the job on standard input. The process has to exit afterwards, which ends its threads.
pub fn worker() {
    // Its parent and the host's tasks matter more.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    orch_env::tls::install_provider();
    progress::start_reports();
    let result = run().map_err(|error| outcome::worker_error(&error));
    let (unlocked, waiting) = mpsc::channel();
    std::thread::spawn(move || {
        lock::release();
        unlocked.send(())
    });
    let _wait = progress::WaitGuard::begin();
    let _ = waiting.recv_timeout(UNLOCK_TIMEOUT);
    progress::send(&WorkerMessage::Ended(Box::new(result)));
}

fn run() -> io::Result<WorkerReply> {
    let WorkerJob { location, credentials, task, cache } = store::relay::receive(u64::MAX)?;
    if let (WorkerTask::Serve, RepositoryLocation::Directory(path)) = (&task, &location) {
        return Ok(store::relay::serve(path));
    }
    outcome::supervise(move || {
        let store = store::open(location.clone(), &credentials, &task)?;
        let place = match (location, cache) {
            (RepositoryLocation::S3(bucket), Some(top)) if tasks::uses_cache(&task) => {
                Some((top, cache_name(&bucket)))
            }
            _ => None,
        };
        let ids = match &task {
            WorkerTask::Expire(query) => query.listed.clone(),
            WorkerTask::Inventory(ids) | WorkerTask::Forget(_, ids) => ids.clone(),
            _ => BTreeSet::new(),
        };
        let mut known = BTreeSet::from_iter(ids.iter().map(|id| format!("snapshots/{id}")));
        known.extend(place.iter().flat_map(|(top, name)| cache::cached_paths(&top.join(name))));
        let store: store::SharedStore = Arc::new(store::CheckedStore::new(store, known));
        let cache =
            place.and_then(|(top, name)| cache::FileCache::open(store.clone(), &top, &name));
        tasks::run(&store, cache, &credentials.key, task)
    })
}
