//! `orch version`: prints the version and platform of this binary.

use serde::Serialize;

use super::context::Context;
use super::failure::{Exit, Outcome};

/// The version in JSON output.
#[derive(Debug, Serialize)]
struct Version {
    version: &'static str,
    /// Operating system and architecture, for example `x86_64-linux`.
    platform: String,
}

pub(super) fn print(context: &Context) -> Outcome {
    let platform = format!("{}-{}", std::env::consts::ARCH, std::env::consts::OS);
    let version = Version { version: env!("CARGO_PKG_VERSION"), platform };
    context.output.value(&version, || format!("orch {} {}", version.version, version.platform))?;
    Ok(Exit::DONE)
}
