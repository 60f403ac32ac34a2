//! The states of a copy of a volume, the steps between them, and why each step is safe.
//!
//! | [`CopyState`] | the copy | a replica gets it | it expires |
//! |---|---|---|---|
//! | `New` | has no data yet | yes, and may create it | no |
//! | `Current` | has the data of its replicas | yes, if its stamp is not behind | no |
//! | `Gone` | is not where its record says | no: its replicas wait | no |
//! | `Aside` | has data that may not be the newest | see [`AsideCause`] | no |
//! | `Incoming` | is being written by a move, or was in part | no | once its move has ended |
//! | `Left` | was left behind by a move | no | after a day |
//! | `Discarded` | is being removed | no | |
//!
//! | step | when | why it is safe |
//! |---|---|---|
//! | `New` to `Current` | a task starts on it, or may have | From then on, its agent may not create it again. |
//! | `Current` to `Gone` | a listing lacks it or its stamp, or its node is removed | The record stays, so nothing starts empty. Writers on older data are stopped. |
//! | `Gone` to `Current` | a listing has its stamp again; a reset, restore or recovery | The stamp proves the last rise. The commands are the consent, and begin a branch. |
//! | `Current` to `Aside` | its replicas get another copy; an agent or a stamp shows a move that the servers lack | Nothing is deleted. |
//! | none to `Aside` | a node lists a copy after the replicas have continued without it | It has a record, so no replica takes it for a new one. |
//! | `Aside` or `Left` to `Current` | an operator chooses it (`choice`); a move is undone | The choice shows both sides. An undo is refused once a task may have started on the new copy. |
//! | `Incoming` to `Current`, `Current` to `Left` | the switch of a move, in one entry | The writers had stopped before the last pass, which has compared the stamp. |
//! | `Left` to `Aside` | its stamp has a later branch; the servers were restored or recovered | A move back may be among the lost writes, so it must not expire. |
//! | `Left` to `Discarded` | its time is over | Only while the copy that has the data is known to be there. |
//! | `Incoming` to `Discarded` | its move has failed | No task has had it. |
//!
//! Whether a node is connected, and whether data is disposable, are no states. A record stores what
//! listings and operators have said, and `state` alone derives the state from that. `returned` and
//! `sent` record why a copy is aside. A restore that writes a copy blocks it through `operations`.

mod returned;
mod sent;
mod state;

pub(super) use self::sent::CopyHandover;
pub use self::sent::HandoverTarget;
pub use self::state::{AsideCause, CopyLoss, CopyState};
