//! Who may do what: tokens, roles, issuers, logins, sessions of browsers, and the authorities that
//! sign certificates.

mod authorities;
mod device;
mod issuers;
mod join_tokens;
mod login;
mod roles;
mod session;
mod tokens;
mod whoami;

pub(super) use self::authorities::*;
pub(super) use self::device::*;
pub(super) use self::issuers::*;
pub(super) use self::join_tokens::*;
pub(super) use self::login::*;
pub(super) use self::roles::*;
pub(super) use self::session::*;
pub(super) use self::tokens::*;
pub(super) use self::whoami::*;
