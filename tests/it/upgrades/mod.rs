//! From one release to the next: data directories of every release that there was are opened by
//! this one (`fixtures`, which `make` makes), and a cluster is upgraded a server at a time while
//! clients go on (`rolling`), also by `orch server upgrade` (`program`).

mod command_lines;
mod fixtures;
mod kept;
mod make;
mod older_callers;
mod program;
mod rows;
mod rolling;
mod volumes;
mod seen;
