//! Translates the flags of `docker run` in a task. They are in the code of frameworks, so those
//! that only tune the kernel are accepted without effect, and named in a label.

use serde_json::{Value, json};

use crate::container::push;
use crate::error::{MesosError, MesosFieldFault};
use crate::marathon::add_docker_parameter;
use crate::message::Message;
use crate::model::framework::LABEL_IGNORED;
use crate::resources::cores;
use crate::task::{TaskKeys, entry, pairs};

const IGNORED: [&str; 8] = [
    "memory-swap",
    "memory-swappiness",
    "memory-reservation",
    "kernel-memory",
    "oom-score-adj",
    "blkio-weight",
    "cpu-shares",
    "rm",
];
/// Docker's default for `cpu-period`, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

/// The parameters that take the place of other fields of the container.
#[derive(Default)]
pub(super) struct DockerParameters {
    pub(super) network: Option<String>,
    pub(super) volume_driver: Option<String>,
}

pub(super) fn read(
    docker: &Message<'_>,
    keys: &mut TaskKeys,
) -> Result<DockerParameters, MesosError> {
    let mut found = DockerParameters::default();
    let mut ignored = Vec::new();
    let mut quota = 0.0;
    let mut period = 0.0;
    for (key, value) in pairs(docker, "parameters")? {
        let number = || {
            let number = value.parse().ok().filter(|number: &f64| number.is_finite());
            number.ok_or_else(|| {
                docker.error("parameters", MesosFieldFault::NotNumber { parameter: key.clone() })
            })
        };
        match key.as_str() {
            "hostname" | "pid" | "ipc" | "runtime" => *entry(keys, &key) = value.into(),
            "security-opt" => push(keys, "security_opt", value.into()),
            "init" | "privileged" | "read-only" | "oom-kill-disable" if value == "false" => {}
            "cpu-quota" => quota = number()?,
            "cpu-period" => period = number()?,
            "cpus" => (quota, period) = (number()?, 1.0),
            "memory" => entry(keys, "limits")["memory"] = value.into(),
            "stop-timeout" => *entry(keys, "stop_grace_period") = format!("{}s", number()?).into(),
            "log-driver" => entry(keys, "logging")["driver"] = value.into(),
            "log-opt" => {
                let (name, text) = value.split_once('=').unwrap_or((&value, ""));
                let logging = keys.entry("logging").or_insert(json!({ "driver": "json-file" }));
                logging["options"][name] = text.into();
            }
            "net" | "network" if !value.contains(':') => found.network = Some(value),
            "volume-driver" => found.volume_driver = Some(value),
            // The task gets the devices of its resources.
            "gpus" if !entry(keys, "resources")["gpu"].is_null() => ignored.push(key),
            "gpus" => return Err(docker.unsupported("parameters", &key, "add the resource gpus")),
            name if IGNORED.contains(&name) => ignored.push(key),
            _ if add_docker_parameter(&key, &value, keys) => {}
            _ => return Err(docker.unsupported("parameters", &key, "remove it")),
        }
    }
    if quota > 0.0 {
        entry(keys, "limits")["cpu"] =
            cores(quota / if period > 0.0 { period } else { CPU_PERIOD });
    }
    if let Some(driver) = found.volume_driver.as_deref().filter(|driver| *driver != "local") {
        let mounts = keys.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten();
        for mount in mounts.filter(|mount| mount["type"] == "volume") {
            mount["volume"]["driver"] = driver.into();
        }
    }
    if let Some(labels) = keys.remove("container_labels") {
        keys.insert("labels".into(), labels);
    }
    if !ignored.is_empty() {
        entry(keys, "labels")[LABEL_IGNORED] = ignored.join(", ").into();
    }
    Ok(found)
}
