//! From one release to the next: what every release has stored is opened by this one (`fixtures`,
//! which `make` makes, `logs` and `settings`) and gives the same state (`replay`), and a cluster is
//! upgraded a server at a time while clients go on (`rolling`), also by `orch server upgrade`
//! (`program`).

mod fixtures;
mod kept;
mod logs;
mod make;
mod program;
mod replay;
mod rolling;
mod rows;
mod seen;
mod settings;
mod volumes;
