//! Pins image names: a version of a job, or a step of a run, remembers what each name stood for.
//!
//! Servers never talk to a registry. The first allocation's agent resolves the name and reports it,
//! apply records the first report, and only then does the container start. Later allocations get
//! the pin with their placement.
//!
//! Start at `pins` for the table, `allocations` for reports, `versions` for what a new version keeps.

mod allocations;
mod pins;
mod versions;

pub use pins::{ImagePin, ImagePins};
