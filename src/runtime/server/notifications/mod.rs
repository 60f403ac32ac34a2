//! Delivers notifications of alerts: from the queues in the state on the leader (`delivery`), and
//! from memory on a server that has no leader (`no_leader`).

mod delivery;
mod destination;
mod no_leader;
mod payload;

pub use self::delivery::has_incidents;
pub use self::delivery::{Notifier, send_test};
pub use self::destination::{
    SealedDestinationError, check_destination, check_url, destination_kind, open_destination,
};
pub use self::no_leader::NoLeaderAlarm;
