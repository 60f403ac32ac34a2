//! Admission: what a change of a job is checked for before it is proposed, whichever protocol it
//! comes by. Start at `jobs`.

mod defaults;
mod directories;
mod images;
mod jobs;
mod partial;
mod permissions;
pub mod schema;

pub use self::defaults::add_defaults;
pub use self::directories::{check_directories, keep_directory_volumes, sends_files_in};
pub use self::images::{
    check_image_users, check_pinned_images, check_pushed_images, check_restart_images,
    pushed_images_refusal, workflow_image_warnings,
};
pub(crate) use self::jobs::require_admitted;
pub use self::jobs::{
    AdmittedJob, MissingSecret, admit, admit_one, check_exists, check_password_file, fill_hidden,
    is_new_definition, scan,
};
pub use self::permissions::{
    allow_existing, check_command, check_identity, check_jobs, check_readers, check_readers_in,
    check_rollback, check_template,
};
