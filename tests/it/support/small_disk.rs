//! A disk that can be full.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{SHORT, wait_until};

/// A small file system in memory; unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts one at `path`; `size` is for example `24m`.
    #[track_caller]
    pub fn mount(path: &Path, size: &str) -> Self {
        std::fs::create_dir_all(path).unwrap();
        let disk = Self { path: path.to_owned() };
        disk.run_mount(&["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .expect("this test mounts a tmpfs: run it as root");
        disk
    }

    /// Makes it larger or smaller; what is there stays.
    #[track_caller]
    pub fn resize(&self, size: &str) {
        self.run_mount(&["-o", &format!("remount,size={size}")]).unwrap();
    }

    /// Makes it so small that only `room` bytes are free.
    #[track_caller]
    pub fn leave_free(&self, room: u64) {
        // Linux refuses a size below the use, which may have grown since it was read.
        wait_until("the disk to shrink", SHORT, || {
            let stat = rustix::fs::statvfs(&self.path).unwrap();
            let size = (stat.f_blocks - stat.f_bfree) * stat.f_frsize + room;
            self.run_mount(&["-o", &format!("remount,size={size}")])
        });
    }

    fn run_mount(&self, arguments: &[&str]) -> Result<(), String> {
        let done = Command::new("mount").args(arguments).arg(&self.path).output().unwrap();
        if done.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&done.stderr).into_owned())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).output();
    }
}
