//! Middleware of every request: who sends it, which web page it comes from, whether it is allowed,
//! and how long it takes. Start at `access` for the order of the checks.

mod access;
mod caller;
mod identity;
mod listed;
mod measure;
mod origin;
mod rates;
mod vouched;

pub(super) use self::access::check;
pub(super) use self::caller::{Caller, described, https_required, unauthenticated};
pub(super) use self::identity::{bearer, identify, identify_old_client, slowed};
pub(super) use self::listed::Listed;
pub(super) use self::measure::{after_panic, measure};
pub(super) use self::origin::Origins;
pub(super) use self::rates::Held;
pub use self::rates::Rates;
pub(super) use self::vouched::{checked, issuer_away, still_vouches};
