//! Finds out what Podman can't do on this host, and guards against what it does differently: its API
//! for Docker's clients accepts some requests that it does not carry out.

use std::collections::BTreeSet;

use http::Method;
use serde_json::{Value, json};
use tokio::process::Command;
use xxhash_rust::xxh3::xxh3_64;

use super::client::Client as Engine;
use super::messages::is_missing_init;
use crate::agent::runtime::RuntimeError;
use crate::model::engine::EngineFeature;

/// The oldest major version that is fully supported.
pub(super) const SUPPORTED_VERSION: u32 = 5;
/// The kind of the devices through which Podman gives GPUs to a container.
pub(super) const GPU_DEVICE_KIND: &str = "nvidia.com/gpu";
/// The first version whose API takes them.
const CDI_VERSION: [u32; 2] = [5, 4];
/// Where it looks for descriptions of such devices (Container Device Interface).
const CDI_DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// Where it looks for hooks, the older way to GPUs. NVIDIA's reads the task's environment.
const HOOK_DIRECTORIES: [&str; 2] =
    ["/etc/containers/oci/hooks.d", "/usr/share/containers/oci/hooks.d"];

/// The values of `runtime` that isolate a container as its default does.
const USUAL_RUNTIMES: [&str; 3] = ["runc", "crun", "nvidia"];
/// Begins the names of the bridges of the networks that the agent creates.
const BRIDGE_PREFIX: &str = "orch-p";

/// What the engine is known to lack; nothing for Docker.
pub(super) async fn missing_features(engine: &Engine) -> BTreeSet<EngineFeature> {
    let Some(version) = engine.podman else { return BTreeSet::new() };
    let is_older = version < SUPPORTED_VERSION;
    let missing = [
        (EngineFeature::LogDrivers, true),
        (EngineFeature::OomReports, is_older),
        (EngineFeature::Init, lacks_init(engine).await),
        (EngineFeature::NameServer, !is_older && lacks_name_server(engine).await),
        (EngineFeature::Gpus, !engine.has_cdi_gpus && !mention(HOOK_DIRECTORIES, "nvidia")),
    ];
    missing.into_iter().filter(|(_, is_missing)| *is_missing).map(|(feature, _)| feature).collect()
}

/// Whether this host describes its GPUs as devices, and this version's API takes them.
pub(super) fn has_cdi_gpus(release: &str) -> bool {
    let version: Vec<u32> = release.split('.').map_while(|part| part.parse().ok()).collect();
    version[..] >= CDI_VERSION[..] && mention(CDI_DIRECTORIES, GPU_DEVICE_KIND)
}

/// Whether a file in one of the directories contains the text.
fn mention(directories: [&str; 2], text: &str) -> bool {
    let entries = directories.into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    entries.flat_map(|entry| std::fs::read_to_string(entry.path())).any(|file| file.contains(text))
}

/// Podman looks for the program only when it creates a container. This one needs no image, and is
/// never started.
async fn lacks_init(engine: &Engine) -> bool {
    let name = format!("orch-init-{:016x}", crate::clock::random());
    let body = json!({
        "name": name,
        "rootfs": "/dev/null",
        "command": ["none"],
        "init": true,
        "netns": { "nsmode": "none" },
    });
    match engine.call(Method::POST, "/libpod/containers/create", body.to_string()).await {
        Ok(()) => {
            let _ =
                engine.call(Method::DELETE, &format!("/containers/{name}"), String::new()).await;
            false
        }
        Err(refusal) => is_missing_init(&refusal.to_string()),
    }
}

async fn lacks_name_server(engine: &Engine) -> bool {
    let Ok(info) = engine.get::<Value>("/libpod/info").await else { return false };
    let backend = &info["host"]["networkBackendInfo"];
    backend["backend"] == "netavark" && backend["dns"]["path"].as_str().is_none_or(str::is_empty)
}

/// Refuses a `runtime` that Podman would ignore: a task that asks for a sandbox must not run without.
pub(super) async fn check_runtime(
    engine: &Engine,
    wanted: Option<&str>,
) -> Result<(), RuntimeError> {
    let Some(wanted) = wanted else { return Ok(()) };
    if engine.podman.is_none() || USUAL_RUNTIMES.contains(&wanted) {
        return Ok(());
    }
    if engine.info().await?["DefaultRuntime"] == wanted {
        return Ok(());
    }
    Err(RuntimeError::Failed(format!(
        "runtime {wanted} is not the default of this node's Podman, which uses no other; set it in \
         containers.conf there, or use a node with Docker"
    )))
}

/// The bridge of a new network, named so that [`isolate_networks`] covers it; none for Docker.
pub(super) fn bridge_option(engine: &Engine, network: &str) -> Option<(String, String)> {
    let name = format!("{BRIDGE_PREFIX}{:08x}", xxh3_64(network.as_bytes()) as u32);
    is_supported(engine).then(|| ("com.docker.network.bridge.name".to_owned(), name))
}

fn is_supported(engine: &Engine) -> bool {
    engine.podman.is_some_and(|version| version >= SUPPORTED_VERSION)
}

/// Keeps the containers of Podman's default network out of the networks of projects, except for
/// published ports, as Docker does. Podman's own option for that would block those ports too.
pub(super) async fn isolate_networks(engine: &Engine) {
    if !is_supported(engine) {
        return;
    }
    let rules = format!(
        "add table inet orch_podman; \
         add chain inet orch_podman forward {{ type filter hook forward priority -1; }}; \
         flush chain inet orch_podman forward; \
         add rule inet orch_podman forward iifname \"podman*\" oifname \"{BRIDGE_PREFIX}*\" \
         ct state new ct status & dnat == 0 drop"
    );
    let problem = match Command::new("nft").arg(rules).kill_on_drop(true).output().await {
        Ok(done) if done.status.success() => return,
        Ok(done) => String::from_utf8_lossy(&done.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(
        problem,
        "containers without networks can reach those of other projects; install nftables, and run \
         the agent as root"
    );
}
