//! Translates `container` networks to cluster networks, and DC/OS's `VIP_n` labels to aliases.
//!
//! An alias is a DNS name of the ready replicas: it has no address of its own, and maps no ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value, json};

use super::fields::{JsonFields, format_value};
use super::finding::{FindingCause, FindingCollector};
use super::names;
use crate::limits::TASK_OPTION_ITEMS_MAX;

/// The network of definitions that name none, as in DC/OS.
const DEFAULT_NETWORK: &str = "dcos";
const VIP_DOMAIN: &str = "marathon.l4lb.thisdcos.directory";

/// The cluster networks of an app or pod, collected while it is translated.
#[derive(Debug, Default)]
pub(super) struct ClusterNetworks {
    pub(super) is_enabled: bool,
    names: BTreeSet<String>,
    aliases: BTreeSet<String>,
}

/// Reports a field for which Marathon's API refuses the definition.
pub(super) fn refuse(
    field: &str,
    said: &str,
    why: &str,
    remedy: &str,
    notes: &mut FindingCollector,
) {
    notes.essential(field, said, why, remedy);
    notes.caused_by(FindingCause::ClusterNetwork);
}

impl ClusterNetworks {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    pub(super) fn is_member(&self) -> bool {
        !self.names.is_empty()
    }

    /// Takes the name of an entry of `networks`.
    pub(super) fn join(&mut self, network: &mut JsonFields, notes: &mut FindingCollector) {
        let given = network.text("name", notes).filter(|name| !name.is_empty());
        let given = given.as_deref().unwrap_or(DEFAULT_NETWORK);
        if self.names.len() == TASK_OPTION_ITEMS_MAX {
            let why = format!("a task has at most {TASK_OPTION_ITEMS_MAX} networks");
            return refuse(&network.at("name"), given, &why, "remove some", notes);
        }
        let name = names::name(given).unwrap_or_else(|| "network".to_owned());
        // `a_b` and `a.b` have to stay separate networks.
        self.names.insert(if name == given { name } else { names::with_hash(&name, given) });
    }

    /// Leaves all networks, since a task has no image.
    pub(super) fn refuse_process(&mut self, notes: &mut FindingCollector) {
        if self.is_member() {
            self.names.clear();
            let why = "a task without an image can't be on a cluster network";
            refuse("networks", "", why, "set an image, or use the mode host", notes);
        }
    }

    /// Takes the VIPs out of a port's labels. The task listens on `number`; 0 if that is chosen.
    pub(super) fn take_vips(
        &mut self,
        port: &mut JsonFields,
        number: u16,
        notes: &mut FindingCollector,
    ) {
        if !self.is_enabled {
            return;
        }
        let path = port.at("labels");
        let Some(Value::Object(labels)) = port.peek_mut("labels") else { return };
        labels.retain(|key, value| {
            let is_vip = key.starts_with("VIP") || key.starts_with("vip");
            if is_vip
                && let Err((why, remedy)) = self.add_vip(value.as_str().unwrap_or_default(), number)
            {
                refuse(&format!("{path}.{key}"), &format_value(value), why, &remedy, notes);
            }
            !is_vip
        });
    }

    /// The error has a reason and a remedy.
    fn add_vip(&mut self, text: &str, number: u16) -> Result<(), (&'static str, String)> {
        if !self.is_member() {
            let remedy = "use an image with the network mode container, or remove the label";
            return Err(("a VIP needs a cluster network", remedy.to_owned()));
        }
        let Some((alias, port)) = parse_vip(text) else {
            return Err((
                "not a valid named VIP",
                "use /NAME:PORT, for example /db:5432".to_owned(),
            ));
        };
        if port != number {
            let remedy = format!(
                "listen on containerPort {port}, or change the port of the VIP and its callers"
            );
            return Err(("the port of a VIP must be the container's", remedy));
        }
        if self.aliases.len() == TASK_OPTION_ITEMS_MAX {
            return Err(("too many VIPs", format!("use at most {TASK_OPTION_ITEMS_MAX}")));
        }
        self.aliases.insert(alias);
        Ok(())
    }

    /// Writes the field `networks` of the task that has the address.
    pub(super) fn write(&self, task: &mut Map<String, Value>) {
        let mut network = json!({ "scope": "cluster" });
        if !self.aliases.is_empty() {
            network["aliases"] = json!(self.aliases);
        }
        if self.is_member() {
            let all = self.names.iter().map(|name| (name.clone(), network.clone()));
            task.insert("networks".into(), Value::Object(all.collect()));
        }
    }
}

/// The host name and port of `/shop/db:5432`. DC/OS leaves the slashes out, writes `-` for `_`, and
/// trims hyphens. It also drops other characters and shortens long names, which are refused here.
fn parse_vip(text: &str) -> Option<(String, u16)> {
    let (name, port) = text.rsplit_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
    let name = name.replace('/', "").replace('_', "-").to_ascii_lowercase();
    let name = name.split('.').map(|label| label.trim_matches('-')).collect::<Vec<_>>().join(".");
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let alias = format!("{name}.{VIP_DOMAIN}");
    let is_valid =
        alias.len() <= 253 && name.split('.').all(is_label) && name.parse::<IpAddr>().is_err();
    is_valid.then_some((alias, port))
}
