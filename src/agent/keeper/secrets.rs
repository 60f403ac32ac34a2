//! Secrets of tasks: looked after while the task runs, removed when its allocation has ended.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::Keeper;
use crate::agent::order::TaskKey;

/// Looks after the secrets of one run of a task.
#[derive(Debug)]
pub(super) struct Attended {
    handle: String,
    generation: watch::Sender<u64>,
    _work: AbortOnDropHandle<()>,
}

impl Keeper {
    pub(super) fn attend_secrets(&mut self) {
        let Some(secrets) = &self.secrets else { return };
        let (mut needed, mut attended) = (Vec::new(), BTreeMap::new());
        for (alloc, known) in self.converge.allocs().iter().filter(|(_, one)| one.outcome.is_none())
        {
            let (spec, generation) = (&known.assignment.spec, known.assignment.grant.generation);
            for spec in spec.tasks.iter().filter(|spec| !spec.options.secrets.is_empty()) {
                let key = TaskKey { alloc: *alloc, task: spec.name.clone() };
                needed.push(key.clone());
                let Some(task) = known.tasks.get(&spec.name).filter(|task| task.running()) else {
                    continue;
                };
                let Some((runtime, handle)) = self.runtimes.get(task.runtime()).zip(task.handle())
                else {
                    continue;
                };
                let one = self.with_secrets.remove(&key).filter(|one| one.handle == handle);
                let one = one.unwrap_or_else(|| {
                    let (sender, receiver) = watch::channel(generation);
                    let task = (key.clone(), spec.options.secrets.clone());
                    let work =
                        secrets.clone().attend(task, (runtime.clone(), handle.into()), receiver);
                    let _work = AbortOnDropHandle::new(tokio::spawn(work));
                    Attended { handle: handle.to_owned(), generation: sender, _work }
                });
                one.generation
                    .send_if_modified(|known| std::mem::replace(known, generation) != generation);
                attended.insert(key, one);
            }
        }
        self.with_secrets = attended;
        if self.converge.knows_all() {
            secrets.keep_only(&needed);
        }
    }
}
