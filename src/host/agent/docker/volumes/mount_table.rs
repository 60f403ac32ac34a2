//! Reads the mounts of the engine's host, for an agent that can't reach the engine's directory.
//!
//! The engine's API shows no mounts, so a container prints its own table. No image is known to
//! exist, so it runs the host's shell from a read-only mount, without a network.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType};
use bollard::query_parameters::{CreateContainerOptionsBuilder, LogsOptionsBuilder};
use futures::StreamExt as _;
use http::Method;

use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::create::start_existing;
use crate::agent::docker::engine::error;
use crate::agent::runtime::RuntimeError;
use crate::agent::volume_check::{DiskLayout, KERNEL_TYPES};

/// The label of these containers, and the start of their names.
const LABEL: &str = "orch-mount-table";
/// Where the container has the host's root, and the directory in question.
const HOST: &str = "/host";
const TARGET: &str = "/volume";
/// The directories of the host that its shell needs.
const LINKS: [&str; 5] = ["bin", "sbin", "lib", "lib64", "usr"];
/// The last line of a complete output.
const END: &str = "end";
/// Prints the inode and creation time of each mount point, which distinguish two disks.
const PRINT_KEYS: &str =
    "stat -c '%n %i-%W' $(cut -d ' ' -f 5 /proc/self/mountinfo | grep ^/volume)";
const RUN_TIMEOUT: Duration = Duration::from_secs(30);
/// An older container is that of an agent which was killed.
const ABANDONED_SECONDS: u64 = 600;

/// A line of `/proc/self/mountinfo`.
struct MountRow<'a> {
    device: &'a str,
    /// The directory of its file system that is mounted.
    root: &'a str,
    point: &'a Path,
    /// The type of its file system, up to a dot.
    kind: &'a str,
}

fn rows(output: &str) -> impl Iterator<Item = MountRow<'_>> {
    output.lines().filter_map(|line| {
        let (mount, system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(2);
        Some(MountRow {
            device: fields.next()?,
            root: fields.next()?,
            point: Path::new(fields.next()?),
            kind: system.split([' ', '.']).next()?,
        })
    })
}

fn parse_layout(output: &str, path: &str) -> DiskLayout {
    let path = PathBuf::from(format!("{HOST}{path}"));
    let mut keys = BTreeMap::new();
    let mut depth = 0;
    for row in rows(output) {
        let Ok(relative) = row.point.strip_prefix(TARGET) else { continue };
        if relative.as_os_str().is_empty() {
            let above = rows(output).filter(|other| {
                other.point.starts_with(HOST)
                    && other.device == row.device
                    && Path::new(row.root).starts_with(other.root)
            });
            // Containers mount the same file system elsewhere. Only a link leads away from the path.
            let points = Vec::from_iter(above.map(|other| other.point));
            let count = |point: &&Path| point.components().count();
            let on_path = points.iter().filter(|point| path.starts_with(point)).map(count).max();
            depth = on_path.or(points.iter().map(count).min()).unwrap_or(0);
        } else if KERNEL_TYPES.contains(&row.kind) {
            continue;
        }
        let prefix = format!("{} ", row.point.display());
        let inode = output.lines().find_map(|line| line.strip_prefix(prefix.as_str()));
        // The key has no device number, since that can change at a reboot.
        let key = format!("{} {}", row.root, inode.unwrap_or_default());
        keys.insert(relative.display().to_string(), key);
    }
    DiskLayout { keys, depth }
}

/// The disks that a directory of the engine's host consists of.
pub(super) async fn read_layout(engine: &Engine, path: &str) -> Result<DiskLayout, RuntimeError> {
    Ok(parse_layout(&read(engine, path, PRINT_KEYS).await?, path))
}

/// A mount point at or below a directory of the engine's host.
pub(super) async fn first_mount_in(
    engine: &Engine,
    path: &Path,
) -> Result<Option<String>, RuntimeError> {
    // A mount of the directory itself only shows in its parent.
    let parent = path.parent().unwrap_or(path);
    let output = read(engine, &parent.to_string_lossy(), ":").await?;
    let points = rows(&output).filter_map(|row| row.point.strip_prefix(TARGET).ok());
    let found = points.map(|relative| parent.join(relative)).find(|point| point.starts_with(path));
    Ok(found.map(|point| point.display().to_string()))
}

/// The table of a container that has `path` at [`TARGET`], and the output of a further command.
async fn read(engine: &Engine, path: &str, command: &str) -> Result<String, RuntimeError> {
    remove_abandoned(engine).await;
    let name = format!("{LABEL}-{:016x}", crate::clock::random());
    let script = format!("cat /proc/self/mountinfo || exit; {command}; echo {END}");
    let output = tokio::time::timeout(RUN_TIMEOUT, run(engine, &name, path, script)).await;
    remove(engine, &name).await;
    let output = output.map_err(|_| RuntimeError::Failed("timeout".to_owned()))??;
    // A runtime with its own kernel shows none of the host's mounts.
    let has_host = rows(&output).any(|row| row.point == Path::new(HOST).join("proc"));
    if !has_host || output.lines().next_back() != Some(END) {
        return Err(RuntimeError::Failed("a container can't print the host's mounts".to_owned()));
    }
    Ok(output)
}

/// The archive of an image that only has links into [`HOST`].
fn image() -> io::Result<String> {
    let mut builder = tar::Builder::new(Vec::new());
    for name in LINKS {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_mode(0o777);
        header.set_size(0);
        builder.append_link(&mut header, name, Path::new(HOST).join(name))?;
    }
    String::from_utf8(builder.into_inner()?).map_err(io::Error::other)
}

async fn run(
    engine: &Engine,
    name: &str,
    path: &str,
    script: String,
) -> Result<String, RuntimeError> {
    let bind = |source: &str, target: &str| Mount {
        typ: Some(MountType::BIND),
        source: Some(source.to_owned()),
        target: Some(target.to_owned()),
        read_only: Some(true),
        ..Mount::default()
    };
    let body = ContainerCreateBody {
        image: Some(name.to_owned()),
        cmd: Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), script]),
        labels: Some([(LABEL.to_owned(), String::new())].into()),
        host_config: Some(HostConfig {
            mounts: Some(vec![bind("/", HOST), bind(path, TARGET)]),
            network_mode: Some("none".to_owned()),
            readonly_rootfs: Some(true),
            cap_drop: Some(vec!["ALL".to_owned()]),
            // A mount point may be in a directory of another user.
            cap_add: Some(vec!["DAC_OVERRIDE".to_owned()]),
            security_opt: Some(vec!["label=disable".to_owned()]),
            log_config: Some(HostConfigLogConfig {
                typ: Some("json-file".to_owned()),
                config: None,
            }),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let image = image().map_err(|why| RuntimeError::Failed(why.to_string()))?;
    engine.call(Method::POST, &format!("/images/create?fromSrc=-&repo={name}"), image).await?;
    let options = CreateContainerOptionsBuilder::new().name(name).build();
    engine.create_container(Some(options), body).await.map_err(error)?;
    start_existing(engine, name, None).await?;
    engine.call(Method::POST, &format!("/containers/{name}/wait"), String::new()).await?;
    let options = LogsOptionsBuilder::new().stdout(true).build();
    let mut stream = std::pin::pin!(engine.logs(name, Some(options)));
    let mut output = String::new();
    while let Some(chunk) = stream.next().await {
        output += &chunk.map_err(error)?.to_string();
    }
    Ok(output)
}

/// Removes a container and its image. What stays is removed as abandoned.
async fn remove(engine: &Engine, name: &str) {
    for path in [format!("/containers/{name}?force=true"), format!("/images/{name}")] {
        let _ = engine.call(Method::DELETE, &path, String::new()).await;
    }
}

async fn remove_abandoned(engine: &Engine) {
    let filters = [("label".to_owned(), vec![LABEL.to_owned()])];
    let now = Duration::from_nanos(crate::clock::wall_nanos()).as_secs();
    for row in engine.list_whole_rows(true, false, &filters).await.unwrap_or_default() {
        let name = row["Names"][0].as_str().unwrap_or_default().trim_start_matches('/');
        if name.starts_with(LABEL)
            && row["Created"].as_u64().is_some_and(|at| at + ABANDONED_SECONDS < now)
        {
            remove(engine, name).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_has_the_disks_at_and_in_a_volume() {
        let host = "1 0 8:1 / /host ro - ext4 /dev/sda1 rw\n";
        let path = "/docker/db/_data";
        let bare = parse_layout(
            &format!(
                "{host}2 0 8:1 /docker/db/_data /volume ro - ext4 /dev/sda1 rw\n\
             3 1 8:1 / /host/docker/rootfs/1/host ro - ext4 /dev/sda1 rw\n/volume 77-5\n"
            ),
            path,
        );
        let mounted = parse_layout(
            &format!(
                "{host}2 1 8:16 / /host/docker/db/_data ro master:3 - xfs /dev/sdb rw\n\
             3 0 8:16 / /volume ro master:3 - xfs /dev/sdb rw\n\
             4 3 8:32 / /volume/wal ro - xfs /dev/sdc rw\n\
             5 3 0:44 / /volume/remote ro - fuse.sshfs host: rw\n\
             6 3 0:45 / /volume/proc ro - proc proc rw\n\
             /volume/remote 1-0\n/volume/wal 128-7\n/volume 128-6\n"
            ),
            path,
        );
        assert_eq!(Vec::from_iter(mounted.keys.values()), ["/ 128-6", "/ 1-0", "/ 128-7"]);
        assert_eq!([bare.depth, mounted.depth], [2, 5]);
        image().unwrap();
    }
}
