//! Creates, starts and removes containers.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bollard::models::{
    ContainerCreateBody, DeviceRequest, HealthConfig, HostConfig, HostConfigLogConfig, Mount,
    MountBindOptions, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
    NetworkingConfig, PortBinding,
};
use bollard::query_parameters::{CreateContainerOptionsBuilder, RemoveContainerOptionsBuilder};
use tokio::sync::Semaphore;

use super::config_files::{self, ConfigFiles};
use super::options::{self, HostAccess};
use super::{cgroups, files};
use crate::agent::tasks::host_paths::{checked_file, checked_path};
use crate::agent::tasks::host_ports;
use crate::agent::tasks::launch_spec::{LaunchSpec, StepInputs, check_addresses};
use crate::agent::tasks::runtime::RuntimeError;
use crate::docker::client::Client as Engine;
use crate::docker::engine::{
    LABEL_ALLOC, LABEL_CLUSTER, LABEL_GENERATION, LABEL_JOB, LABEL_NODE, LABEL_TASK, error,
};
use crate::docker::messages::{has_runtime_died, is_missing_source};
use crate::docker::networks::cluster_network::ClusterMember;
use crate::docker::networks::{self, SharedNetworks};
use crate::docker::podman::{self, GPU_DEVICE_KIND};
use crate::docker::volumes::anonymous::AnonymousVolumes;
use crate::docker::volumes::{
    ExpectedVolumes, check_own_unmounted, directories, subpaths, wait_for_exchanges,
};
use crate::docker::{images, owners};
use crate::model::jobs::job::{
    MountOptions, NetworkMode, PUBLIC_FILES, TaskRuntime, VolumeMount, VolumeSource,
};

/// Timeout for checking the host paths of a task's volumes.
const PATH_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Log rotation of a container.
const LOG_FILE_SIZE: &str = "10m";
const LOG_FILES: &str = "3";
/// Podman keeps only one file.
const PODMAN_LOG_FILE_SIZE: &str = "30m";
/// Attempts to start a container whose runtime dies first. The task has not run then, so this is no
/// attempt of a step and no restart.
const START_ATTEMPTS: usize = 3;

/// Creates and starts the task's container, in place of its previous one.
pub(crate) async fn start(
    engine: &Engine,
    order: &LaunchSpec,
    allowed: &HostAccess,
    (networks, member): (&SharedNetworks, Option<&ClusterMember>),
    config: &ConfigFiles,
    anonymous: &AnonymousVolumes,
    data_dir: &Path,
) -> Result<String, RuntimeError> {
    let name = order.container_name();
    if order.spec.is_on_host_network()
        && let Some(held) = host_ports::check_in_use(order)
    {
        // The container itself would fail, without a word about the cause.
        return Err(held);
    }
    podman::check_runtime(engine, order.spec.options.runtime.as_deref()).await?;
    let mut body = checked_body(engine, order, allowed).await?;
    owners::prepare_volumes(engine, order).await?;
    let expected = ExpectedVolumes::mark(engine, order, &mut body).await?;
    let (reference, image) = images::for_container(engine, order).await?;
    body.working_dir = images::working_dir(engine, order, &reference).await?;
    body.image = Some(reference);
    let new_volumes = anonymous.attach(engine, order, &image.config.volumes, &mut body).await?;
    wait_for_exchanges(engine, &body).await?;
    directories::prepare(engine, order, &image.reference.id, data_dir).await?;
    subpaths::apply(engine, order, allowed, &mut body.host_config).await?;
    let with_volumes = order.lasting_volumes(&image.config.volumes).is_empty();
    let kept = config.write(order).await?;
    let (mut joined, turn) = networks.prepare(engine, order, member).await?;
    podman::isolate_networks(engine, order, allowed).await?;
    options::move_device_sysctls(engine, body.host_config.get_or_insert_default(), &mut joined);
    let mut joined = joined.into_iter();
    if let Some((network, settings)) = joined.next() {
        let host = body.host_config.get_or_insert_default();
        host.network_mode = Some(network.clone());
        let endpoints = [(network, settings)].into_iter().collect();
        body.networking_config = Some(NetworkingConfig { endpoints_config: Some(endpoints) });
    }
    let options = || Some(CreateContainerOptionsBuilder::new().name(&name).build());
    let mut created = engine.create_container(options(), body.clone()).await;
    while created.as_ref().is_err_and(|why| drop_missing_time_zone(&mut body, &why.to_string())) {
        created = engine.create_container(options(), body.clone()).await;
    }
    let created = match created {
        Err(e) if is_taken(&e) && is_own(engine, &name, order).await => {
            remove(engine, &name, with_volumes).await?;
            engine.create_container(options(), body).await
        }
        other => other,
    };
    let created = created.map_err(|e| match error(e) {
        // Only the image can be missing when a container is created.
        RuntimeError::NotFound(text) => RuntimeError::ImageMissing(text),
        other => other,
    })?;
    for warning in &created.warnings {
        tracing::warn!(task = %order.key, warning, "the Docker engine warns about a new container");
    }
    let id = created.id;
    expected.verify(engine, order, &id, with_volumes).await?;
    if let Err(failed) = images::check_container(engine, &id, &image.reference.id).await {
        let _ = remove(engine, &id, with_volumes).await;
        return Err(failed);
    }
    for network in joined {
        if let Err(failed) = networks::connect(engine, &id, network).await {
            let _ = remove(engine, &id, with_volumes).await;
            return Err(failed);
        }
    }
    drop((turn, kept));
    if let Some(file) = order.step.as_ref().and_then(|step| step.files.as_ref())
        && let Err(failed) = files::add(engine, &id, order, file).await
    {
        let _ = remove(engine, &id, with_volumes).await;
        return Err(failed);
    }
    if order.spec.may_keep_anonymous(&image.config.volumes) {
        crate::docker::volumes::anonymous::mark_new_volumes(engine, &id, &new_volumes).await;
    }
    match start_existing(engine, &id, member).await {
        Ok(()) => {
            cgroups::check_weight(engine, &id, &order.spec).await;
            Ok(id)
        }
        Err(failed) => {
            // A container that can't start is useless, but keeps its name and perhaps its ports.
            let _ = remove(engine, &id, with_volumes).await;
            Err(match failed {
                // The engine also responds with 404 if the command is not in the image.
                RuntimeError::NotFound(text) | RuntimeError::ImageMissing(text) => {
                    RuntimeError::Failed(text)
                }
                RuntimeError::Failed(text) => {
                    host_ports::check_in_use(order).unwrap_or(RuntimeError::Failed(text))
                }
                other => other,
            })
        }
    }
}

/// Removes the mount of a time zone file that the engine has refused since its host lacks it, as
/// many lack `/etc/timezone`. Returns whether there was one.
pub(super) fn drop_missing_time_zone(body: &mut ContainerCreateBody, refusal: &str) -> bool {
    let Some(HostConfig { mounts: Some(mounts), .. }) = &mut body.host_config else { return false };
    let is_missing = |path: &str| PUBLIC_FILES.contains(&path) && is_missing_source(refusal, path);
    let before = mounts.len();
    mounts.retain(|mount| !mount.source.as_deref().is_some_and(is_missing));
    mounts.len() < before
}

/// Starts a container, and opens its address on cluster networks.
pub(crate) async fn start_existing(
    engine: &Engine,
    id: &str,
    member: Option<&ClusterMember>,
) -> Result<(), RuntimeError> {
    let mut started = Ok(());
    for _ in 0..START_ATTEMPTS {
        started = engine.start_container(id, None).await.map(drop);
        if !started.as_ref().is_err_and(|why| has_runtime_died(&why.to_string())) {
            break;
        }
    }
    started.map_err(error)?;
    match member {
        Some(member) => member.attach(engine, id).await.map(drop),
        None => Ok(()),
    }
}

/// Whether a stopped container mounts the same host paths as the task needs now. The engine
/// resolves links at each start, and the task may have created one since.
pub(crate) async fn has_same_paths(
    engine: &Engine,
    container: &str,
    order: &LaunchSpec,
    allowed: &HostAccess,
) -> Result<bool, RuntimeError> {
    allowed.check(order)?;
    if !has_paths(order) {
        return Ok(true);
    }
    let mut asked = checked_body(engine, order, allowed).await?.host_config;
    subpaths::apply(engine, order, allowed, &mut asked).await?;
    let Ok(known) = engine.inspect(container).await else { return Ok(false) };
    let asked = asked.and_then(|config| config.mounts).unwrap_or_default();
    let known = known.host_config.and_then(|config| config.mounts).unwrap_or_default();
    // A time zone file is left out if the host lacks it.
    let is_path = |path: &String| path.starts_with('/') && !PUBLIC_FILES.contains(&path.as_str());
    let asked = asked.into_iter().filter_map(|mount| mount.source).filter(is_path);
    Ok(asked.eq(known.into_iter().filter_map(|mount| mount.source).filter(is_path)))
}

fn has_paths(order: &LaunchSpec) -> bool {
    let is_path = |volume: &VolumeMount| matches!(volume.source, VolumeSource::Path(_));
    order.spec.volumes.iter().any(is_path)
}

/// How long a removal is waited for that has begun earlier.
const OTHER_REMOVAL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Removes a container, running or not; with `volumes`, also those that the engine has made for it.
pub(crate) async fn remove(
    engine: &Engine,
    container: &str,
    volumes: bool,
) -> Result<(), RuntimeError> {
    engine.clear_abandoned_check(container);
    let volumes = volumes && check_own_unmounted(engine, container).await.is_ok();
    let options = RemoveContainerOptionsBuilder::new().force(true).v(volumes).build();
    match engine.remove_container(container, Some(options)).await {
        // It is already being removed, and keeps its volumes until that has ended.
        Err(e) if is_conflict(&e) => {
            let deadline = tokio::time::Instant::now() + OTHER_REMOVAL_TIMEOUT;
            while engine.inspect(container).await.is_ok() && tokio::time::Instant::now() < deadline
            {
                tokio::time::sleep(OTHER_REMOVAL_TIMEOUT / 200).await;
            }
            Ok(())
        }
        other => other.map_err(error),
    }
}

/// Whether the container with that name belongs to the task.
async fn is_own(engine: &Engine, name: &str, order: &LaunchSpec) -> bool {
    let Ok(found) = engine.inspect(name).await else { return false };
    let labels = found.config.and_then(|config| config.labels).unwrap_or_default();
    let same = |label: &str, value: &str| labels.get(label).is_some_and(|found| found == value);
    same(LABEL_CLUSTER, &order.owner.cluster_label())
        && same(LABEL_NODE, order.owner.node.as_str())
        && same(LABEL_ALLOC, &order.key.alloc.to_string())
        && same(LABEL_TASK, order.key.task.as_str())
}

/// Whether the error means that the container name is in use; Podman has a different code.
fn is_taken(error: &bollard::errors::Error) -> bool {
    use bollard::errors::Error::DockerResponseServerError;
    matches!(error, DockerResponseServerError { status_code: 409 | 500, .. })
}

fn is_conflict(error: &bollard::errors::Error) -> bool {
    use bollard::errors::Error::DockerResponseServerError;
    matches!(error, DockerResponseServerError { status_code: 409, .. })
}

/// Limits concurrent checks of host paths: each may block its thread forever, and the agent needs
/// threads for other work.
static PATH_CHECK_PERMITS: Semaphore = Semaphore::const_new(64);

/// Checks the host paths on a separate thread, which a file system that does not answer can block
/// forever.
pub(crate) async fn checked_body(
    engine: &Engine,
    order: &LaunchSpec,
    allowed: &HostAccess,
) -> Result<ContainerCreateBody, RuntimeError> {
    if !has_paths(order) {
        return body(order, allowed, engine);
    }
    let Ok(permit) = PATH_CHECK_PERMITS.try_acquire() else {
        return Err(RuntimeError::Failed(
            "too many volumes of this host are on file systems that do not answer".to_owned(),
        ));
    };
    let order = order.clone();
    let allowed = allowed.clone();
    let engine = engine.clone();
    let made = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        body(&order, &allowed, &engine)
    });
    match tokio::time::timeout(PATH_CHECK_TIMEOUT, made).await {
        Ok(made) => made.map_err(|error| RuntimeError::Failed(error.to_string()))?,
        Err(_) => Err(RuntimeError::Failed(format!(
            "the file system of a volume did not answer within {}s",
            PATH_CHECK_TIMEOUT.as_secs()
        ))),
    }
}

/// The container's configuration.
fn body(
    order: &LaunchSpec,
    allowed: &HostAccess,
    engine: &Engine,
) -> Result<ContainerCreateBody, RuntimeError> {
    allowed.check(order)?;
    check_addresses(order)?;
    let spec = &order.spec;
    let TaskRuntime::Docker { image, .. } = &spec.runtime else {
        return Err(RuntimeError::Failed("the task has no image".to_owned()));
    };
    let list = |words: &[String]| (!words.is_empty()).then(|| words.to_vec());
    let amount = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let port = |port: &crate::agent::tasks::launch_spec::PublishedPort| {
        format!("{}/{}", port.inside, port.protocol)
    };
    // A container port may be published more than once.
    let mut bindings: BTreeMap<String, Vec<PortBinding>> = BTreeMap::new();
    let is_published = spec.options.network == NetworkMode::Bridge;
    if is_published {
        for published in order.opened_ports() {
            let address = published.address_on(order.bind_address);
            let binding = |address: std::net::IpAddr| PortBinding {
                // Without an address, the engine publishes on all, including IPv6.
                host_ip: (!address.is_unspecified()).then(|| address.to_string()),
                host_port: Some(published.host.to_string()),
            };
            let addresses = std::iter::once(address).chain(order.further_addresses(published));
            bindings.entry(port(published)).or_default().extend(addresses.map(binding));
        }
    }
    // Podman ignores a request with any other driver.
    let (driver, prefix) = if engine.has_cdi_gpus {
        ("cdi", format!("{GPU_DEVICE_KIND}="))
    } else {
        ("", String::new())
    };
    let gpus = (!order.gpus.is_empty()).then(|| {
        vec![DeviceRequest {
            driver: Some(driver.to_owned()),
            device_ids: Some(order.gpus.iter().map(|index| format!("{prefix}{index}")).collect()),
            capabilities: Some(vec![vec!["gpu".to_owned()]]),
            ..DeviceRequest::default()
        }]
    });
    let size = if engine.podman.is_some() { PODMAN_LOG_FILE_SIZE } else { LOG_FILE_SIZE };
    let rotation = [("max-size", size), ("max-file", LOG_FILES)];
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let logging = match &spec.options.logging {
        Some(given) => (given.driver.clone(), given.options.clone().into_iter().collect()),
        None => ("json-file".to_owned(), rotation.into_iter().map(owned).collect()),
    };
    let memory = spec.memory_limit().map(amount);
    let cpu_end = engine.cpu_limit_end();
    // Compose and Mesos leave swap to the engine.
    let forbids_swap = !spec.is_compose() && spec.legacy_environment.is_none();
    let mut host = HostConfig {
        memory,
        // This limits memory and swap together, so the memory limit leaves no swap.
        memory_swap: if forbids_swap { memory } else { None },
        // The kernel's minimum is 0.01 cores.
        nano_cpus: spec
            .resources
            .cpu_milli
            .filter(|milli| *milli < cpu_end)
            .map(|m| amount(m.max(10).saturating_mul(1_000_000))),
        device_requests: gpus,
        port_bindings: Some(bindings.into_iter().map(|(port, all)| (port, Some(all))).collect()),
        mounts: Some(mounts(order, allowed)?),
        cap_add: list(&spec.cap_add),
        cap_drop: list(&spec.cap_drop),
        readonly_rootfs: Some(spec.read_only),
        log_config: Some(HostConfigLogConfig { typ: Some(logging.0), config: Some(logging.1) }),
        ..options::host_config(order, cpu_end > 0)
    };
    engine.cgroups.configure(spec, &mut host);
    if engine.podman.is_some() && !spec.options.networks.is_empty() {
        // As Docker does by itself: otherwise `db.PROJECT.orch` would hide `db` of the network.
        let options = host.dns_options.get_or_insert_default();
        if !options.iter().any(|option| option.starts_with("ndots:")) {
            options.push("ndots:0".to_owned());
        }
    }
    let own_labels = [
        (LABEL_CLUSTER, order.owner.cluster_label()),
        (LABEL_NODE, order.owner.node.to_string()),
        (LABEL_ALLOC, order.key.alloc.to_string()),
        (LABEL_TASK, order.key.task.to_string()),
        (LABEL_GENERATION, order.generation.to_string()),
        (LABEL_JOB, order.job.to_string()),
    ];
    let labels = spec
        .labels
        .iter()
        .map(|(key, value)| (key.clone(), value.clone()))
        .chain(own_labels.into_iter().map(|(key, value)| (key.to_owned(), value)));
    Ok(ContainerCreateBody {
        hostname: order.cluster_host().map(|(name, _)| name).or(spec.options.hostname.clone()),
        image: Some(image.clone()),
        entrypoint: spec.entrypoint.clone(),
        cmd: list(&spec.command),
        env: Some(order.environment.iter().map(|(key, value)| format!("{key}={value}")).collect()),
        labels: Some(labels.collect()),
        user: spec.user.clone(),
        working_dir: spec.working_dir.clone(),
        // The service has replaced or disabled the check of its image.
        healthcheck: (spec.is_compose() && spec.options.image_check.is_none()).then(|| {
            HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() }
        }),
        stop_signal: spec.stop_signal.clone(),
        // Applies if somebody stops the container by hand.
        stop_timeout: Some(amount(spec.stop_grace.0.div_ceil(1000))),
        exposed_ports: is_published.then(|| order.opened_ports().map(port).collect()),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    })
}

fn mounts(order: &LaunchSpec, allowed: &HostAccess) -> Result<Vec<Mount>, RuntimeError> {
    let usual = MountOptions::default();
    let mount = |volume: &VolumeMount| {
        let how = order.spec.options.mounts.get(&volume.target).unwrap_or(&usual);
        let (typ, source) = match &volume.source {
            VolumeSource::Path(path) if volume.is_time_zone() => {
                (MountType::BIND, Some(path.clone()))
            }
            VolumeSource::Path(path) => {
                let real = if how.is_file {
                    checked_file(path, &allowed.volume_roots)
                } else {
                    checked_path(path, &allowed.volume_roots, how.create.as_deref())
                };
                let real = real.map_err(|error| RuntimeError::Failed(error.to_string()))?;
                (MountType::BIND, Some(real.display().to_string()))
            }
            VolumeSource::Named(name) => (MountType::VOLUME, Some(name.clone())),
            VolumeSource::Own => (MountType::VOLUME, None),
            VolumeSource::Tmpfs => (MountType::TMPFS, None),
        };
        let (bind_options, volume_options) = mount_options(how);
        Ok(Mount {
            target: Some(volume.target.clone()),
            source,
            typ: Some(typ),
            read_only: Some(volume.read_only),
            bind_options,
            volume_options,
            ..Mount::default()
        })
    };
    // Those with options have a place of their own.
    let tmpfs = &order.spec.options.tmpfs;
    let plain = order.spec.volumes.iter().filter(|volume| !tmpfs.contains_key(&volume.target));
    let shared = order.step.iter().map(|step| Mount {
        target: Some(StepInputs::TARGET.to_owned()),
        source: Some(step.shared.display().to_string()),
        typ: Some(MountType::BIND),
        ..Mount::default()
    });
    let sandbox = order.sandbox.dir.iter().map(|dir| (order.spec.sandbox_path(), dir));
    let scratch = order.sandbox.scratch.iter().map(|(target, dir)| (target.as_str(), dir));
    let directories = sandbox.chain(scratch).map(|(target, dir)| Mount {
        target: Some(target.to_owned()),
        source: Some(dir.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: order.spec.options.scratch.get(target).map(|scratch| scratch.read_only),
        ..Mount::default()
    });
    let own = config_files::mounts(order, &allowed.config_dir).chain(shared).chain(directories);
    plain.map(mount).chain(own.map(Ok)).collect()
}

/// How the engine mounts a host path, and makes a volume.
fn mount_options(how: &MountOptions) -> (Option<MountBindOptions>, Option<MountVolumeOptions>) {
    let propagation = how.propagation.as_ref().and_then(|mode| mode.parse().ok());
    let bind = propagation.map(|propagation| MountBindOptions {
        propagation: Some(propagation),
        ..MountBindOptions::default()
    });
    let makes = how.driver.is_some() || !how.driver_opts.is_empty();
    let driver = makes.then(|| MountVolumeOptionsDriverConfig {
        name: how.driver.clone(),
        options: Some(how.driver_opts.clone().into_iter().collect()),
    });
    let volume = (makes || how.no_copy).then(|| MountVolumeOptions {
        no_copy: how.no_copy.then_some(true),
        driver_config: driver,
        ..MountVolumeOptions::default()
    });
    (bind, volume)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_time_zone_file_is_left_out() {
        let mount = |path: &str| Mount { source: Some(path.to_owned()), ..Mount::default() };
        let mounts = ["/etc/localtime", "/etc/timezone", "/etc/timezone.d"].map(mount).to_vec();
        let host_config = Some(HostConfig { mounts: Some(mounts), ..HostConfig::default() });
        let mut body = ContainerCreateBody { host_config, ..ContainerCreateBody::default() };
        let refusal = |path: &str| {
            format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {path}"
            )
        };
        assert!(!drop_missing_time_zone(&mut body, &refusal("/etc/timezone.d")));
        assert!(drop_missing_time_zone(&mut body, &refusal("/etc/timezone")));
        assert!(!drop_missing_time_zone(&mut body, &refusal("/etc/timezone")));
        let left = body.host_config.unwrap().mounts.unwrap();
        assert_eq!(left, ["/etc/localtime", "/etc/timezone.d"].map(mount));
    }
}
