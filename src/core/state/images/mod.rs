//! Pins image names: a version of a job, or a step of a run, records the image that each name
//! resolved to.
//!
//! Servers never contact a registry. The first allocation's agent resolves the name and reports it,
//! apply records the first report, and only then does the container start. Later allocations get
//! the pin with their placement.
//!
//! Agents resolve names because only nodes have the credentials and the local builds. Apply
//! chooses, so that all containers of a version run the same image.
//!
//! Start at `pins` for the table, `allocations` for reports, `versions` for what a new version
//! keeps.

mod allocations;
mod pins;
mod versions;

pub use pins::{ImagePin, ImagePins};
