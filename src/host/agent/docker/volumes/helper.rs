//! Reaches the directory of a volume through the engine, for an agent that is not root on its host.
//!
//! A container without a network runs the agent's own program: from the agent's image, or else from
//! the host's root, which is mounted read-only. The image for that only has links to its libraries.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType};
use bollard::query_parameters::{CreateContainerOptionsBuilder, LogsOptionsBuilder};
use futures::TryStreamExt as _;
use http::Method;
use rustix::fs::{Access, access};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::list::{has_driver, items};
use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::containers::create::start_existing;
use crate::agent::docker::containers::guard::own_container;
use crate::agent::docker::engine::{Docker, error};
use crate::agent::docker::images;
use crate::agent::sessions::session::detached;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::check::{DirectoryRecords, VolumePlace, mounts_in};
use crate::agent::volumes::locks::{self, LockKey};
use crate::agent::volumes::stamps::{DirectoryAction, StampRequest};
use crate::agent::volumes::store::{blocking, is_denied, stamp_directory};
use crate::env::Offload;
use crate::model::volumes::stamp::{FileSystemType, FoundStamp};

/// The hidden command, the name of the image, and the label of the containers.
pub const COMMAND: &str = "orch-volume-helper";
/// Where the container has the host's root, and the directory in question.
const HOST: &str = "/host";
const TARGET: &str = "/volume";
/// The directories of the host that have shared libraries.
const LINKS: [&str; 3] = ["lib", "lib64", "usr"];
const RUN_TIMEOUT: Duration = Duration::from_secs(30);
/// An older container is that of an agent which was killed.
const ABANDONED_SECONDS: u64 = 600;

/// The argument of the command, which prints its result as JSON.
#[derive(Serialize, Deserialize)]
enum HelperRequest {
    /// With the path of [`TARGET`] on the host.
    Stamp(Box<DirectoryAction>, PathBuf),
    /// The mount points in [`TARGET`].
    Mounts,
}

/// Carries out a request in the container.
///
/// # Errors
/// The directory can't be read.
pub fn run(request: &OsStr) -> io::Result<()> {
    let top = Path::new(TARGET);
    let host_root = Path::new(HOST);
    if mounts_in(&host_root.join("proc"))?.is_empty() {
        return Err(io::Error::other("the engine's runtime hides the host's mounts"));
    }
    let result = match serde_json::from_slice(request.as_encoded_bytes())? {
        HelperRequest::Stamp(action, on_host) => {
            serde_json::to_value(action.apply(VolumePlace { top, host_root, on_host: &on_host })?)
        }
        HelperRequest::Mounts => {
            serde_json::to_value(Vec::from_iter(mounts_in(top)?.into_iter().map(|it| it.point)))
        }
    };
    Ok(serde_json::to_writer(io::stdout(), &result?)?)
}

impl Docker {
    pub(super) async fn stamp_volume(
        &self,
        request: StampRequest,
    ) -> Result<Option<FoundStamp>, RuntimeError> {
        if let Some(directory) = request.host_path() {
            let path = directory.clone();
            let wanted = Access::READ_OK | Access::WRITE_OK;
            if blocking(move || Ok(is_denied(&path, wanted))).await? && self.has_helper().await? {
                return self.stamp_in_container(request, directory).await;
            }
            return stamp_directory(request, directory, &self.settings.data_dir).await;
        }
        let volume: Value = self.engine.get(&format!("/volumes/{}", request.copy.name)).await?;
        if has_driver(&volume) {
            return Ok(None);
        }
        let directory = PathBuf::from(volume["Mountpoint"].as_str().unwrap_or_default());
        let parent = directory.with_file_name("");
        let is_root = rustix::process::geteuid().is_root();
        if is_root && blocking(move || Ok(access(parent, Access::WRITE_OK).is_ok())).await? {
            return stamp_directory(request, directory, &self.settings.data_dir).await;
        }
        if !request.is_optional && !self.has_helper().await? {
            return Ok(Some(FoundStamp::Unsupported(FileSystemType::default())));
        }
        self.stamp_in_container(request, directory).await
    }

    /// The virtual machine of Docker Desktop has all volumes and their labels on one disk.
    async fn has_helper(&self) -> Result<bool, RuntimeError> {
        Ok(!self.settings.no_volume_disks
            && self.engine.info().await?["OperatingSystem"] != "Docker Desktop")
    }

    async fn stamp_in_container(
        &self,
        request: StampRequest,
        directory: PathBuf,
    ) -> Result<Option<FoundStamp>, RuntimeError> {
        if request.is_optional {
            return Ok(None);
        }
        let records = DirectoryRecords::new(&self.settings.data_dir, Offload::Threads);
        let action = request.action(&records).await?;
        let engine = self.engine.clone();
        detached(async move {
            let _lock = request.lock;
            let request = HelperRequest::Stamp(action.into(), directory.clone());
            call(&engine, &directory, &request).await.map(Some)
        })
        .await
    }
}

/// A mount point at or below a directory of the engine's host.
pub(super) async fn first_mount_in(
    engine: &Engine,
    path: &Path,
) -> Result<Option<String>, RuntimeError> {
    // A mount of the directory itself only shows in its parent.
    let parent = path.parent().unwrap_or(path);
    let points: Vec<PathBuf> = call(engine, parent, &HelperRequest::Mounts).await?;
    let points = points.iter().filter_map(|point| point.strip_prefix(TARGET).ok());
    let found = points.map(|relative| parent.join(relative)).find(|point| point.starts_with(path));
    Ok(found.map(|point| point.display().to_string()))
}

fn failed(why: impl ToString) -> RuntimeError {
    RuntimeError::Failed(why.to_string())
}

/// The image and the path with which a container runs this program.
async fn program(engine: &Engine) -> Result<(String, String), RuntimeError> {
    let path = std::env::current_exe().map_err(failed)?.display().to_string();
    // A package has replaced the program, and is about to restart the agent.
    let mut path = path.trim_end_matches(" (deleted)").to_owned();
    if let Some(agent) = own_container(engine).await? {
        match mounted_from(&agent, &path) {
            Some(on_host) => path = on_host,
            None => return Ok((agent["Image"].as_str().unwrap_or_default().to_owned(), path)),
        }
    }
    let _lock = locks::exclusive(LockKey::StampImage).await;
    if images::inspect_all(engine, COMMAND).await?.is_none() {
        let import = format!("/images/create?fromSrc=-&repo={COMMAND}");
        engine.call(Method::POST, &import, links().map_err(failed)?).await?;
    }
    Ok((COMMAND.to_owned(), format!("{HOST}{path}")))
}

/// The host's path of a file that a container has from a mount.
fn mounted_from(container: &Value, path: &str) -> Option<String> {
    let each = items(&container["Mounts"]).filter_map(|mount| {
        let rest = path.strip_prefix(mount["Destination"].as_str()?)?;
        let source = mount["Source"].as_str()?;
        (rest.is_empty() || rest.starts_with('/')).then(|| (rest.len(), format!("{source}{rest}")))
    });
    each.min().map(|(_, on_host)| on_host)
}

/// The archive of an image that only has links into [`HOST`].
fn links() -> io::Result<String> {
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

/// Runs a request in a container that has `directory` at [`TARGET`].
async fn call<T: DeserializeOwned>(
    engine: &Engine,
    directory: &Path,
    request: &HelperRequest,
) -> Result<T, RuntimeError> {
    remove_abandoned(engine).await;
    // By its path, since the engine would create a volume that was removed meanwhile.
    let bind = |source: &Path, target: &str, is_read_only| Mount {
        typ: Some(MountType::BIND),
        source: Some(source.display().to_string()),
        target: Some(target.to_owned()),
        read_only: Some(is_read_only),
        ..Mount::default()
    };
    let is_read_only = matches!(request, HelperRequest::Mounts);
    let (image, program) = program(engine).await?;
    let body = ContainerCreateBody {
        image: Some(image),
        user: Some("0".to_owned()),
        entrypoint: Some(vec![program]),
        cmd: Some(vec![COMMAND.to_owned(), serde_json::to_string(request).map_err(failed)?]),
        labels: Some([(COMMAND.to_owned(), String::new())].into()),
        host_config: Some(HostConfig {
            mounts: Some(vec![
                bind(Path::new("/"), HOST, true),
                bind(directory, TARGET, is_read_only),
            ]),
            network_mode: Some("none".to_owned()),
            readonly_rootfs: Some(true),
            cap_drop: Some(vec!["ALL".to_owned()]),
            // The directory may be that of another user.
            cap_add: Some(vec!["DAC_OVERRIDE".to_owned(), "FOWNER".to_owned()]),
            security_opt: Some(vec!["label=disable".to_owned()]),
            log_config: Some(HostConfigLogConfig { typ: Some("json-file".into()), config: None }),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let name = format!("{COMMAND}-{:016x}", crate::clock::random());
    let work = async {
        let options = CreateContainerOptionsBuilder::new().name(&name).build();
        engine.create_container(Some(options), body).await.map_err(error)?;
        start_existing(engine, &name, None).await?;
        engine.call(Method::POST, &format!("/containers/{name}/wait"), String::new()).await?;
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).build();
        let chunks = engine.logs(&name, Some(options)).map_ok(|chunk| chunk.to_string());
        chunks.try_collect::<String>().await.map_err(error)
    };
    let output = tokio::time::timeout(RUN_TIMEOUT, work).await;
    remove(engine, &name).await;
    let output = output.map_err(|_| failed("timed out waiting for a temporary container"))??;
    let result = serde_json::from_str(&output);
    result.map_err(|_| failed(format!("a temporary container has failed: {}", output.trim())))
}

/// What stays is removed as abandoned.
async fn remove(engine: &Engine, name: &str) {
    let path = format!("/containers/{name}?force=true");
    let _ = engine.call(Method::DELETE, &path, String::new()).await;
}

async fn remove_abandoned(engine: &Engine) {
    let filters = [("label".to_owned(), vec![COMMAND.to_owned()])];
    let now = Duration::from_nanos(crate::clock::wall_nanos()).as_secs();
    for row in engine.list_whole_rows(true, false, &filters).await.unwrap_or_default() {
        let name = row["Names"][0].as_str().unwrap_or_default().trim_start_matches('/');
        if name.starts_with(COMMAND)
            && row["Created"].as_u64().is_some_and(|at| at + ABANDONED_SECONDS < now)
        {
            remove(engine, name).await;
        }
    }
}
