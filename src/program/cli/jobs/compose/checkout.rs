//! Asks Git for the commit from which files are deployed.

use std::path::Path;
use std::process::Stdio;

use tokio::process::Command;

use crate::view::encoding::checkout::CheckoutCommit;

async fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "-C"]).arg(directory).args(arguments);
    let done = command.stdin(Stdio::null()).kill_on_drop(true).output().await.ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}

/// The commit of the checkout that has a file; none outside of one, or without Git.
pub(crate) async fn checkout_of(file: &Path) -> Option<CheckoutCommit> {
    let file = file.canonicalize().ok()?;
    let directory = file.parent()?;
    let (head, changes) = tokio::join!(
        git(directory, &["log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H %s"]),
        git(directory, &["status", "--porcelain", "--untracked-files=normal"]),
    );
    let head = head?;
    let (id, subject) = head.trim_end_matches('\n').split_once(' ')?;
    let modified = !changes?.is_empty();
    Some(CheckoutCommit { id: id.to_owned(), subject: subject.to_owned(), modified })
}
