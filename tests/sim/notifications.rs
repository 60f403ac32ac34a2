//! A receiver of all alerts, which must get every `NodeLost` that fires, and its resolution.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch::state::State;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{API, Cluster, server_addr};
use super::http::{self, Client};
use super::outside::WEBHOOK;
use super::random::below;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(300);

/// Adds the receiver, which a cluster refuses until it is upgraded.
pub async fn add_receiver(api: Client, servers: usize) {
    let destination = json!({ "type": "webhook", "url": WEBHOOK });
    let body = json!({ "destination": destination, "group_wait": "1s", "group_interval": "2s" });
    let request = ("PUT", "/v1/receivers/ops");
    let body = body.to_string();
    loop {
        let addr = server_addr(below(servers as u64) as usize, API);
        let answer = http::send(&api, addr, request, body.as_bytes(), REQUEST_TIMEOUT).await;
        if answer.is_ok_and(|answer| answer.status == 200) {
            return;
        }
        sleep(Duration::from_secs(2)).await;
    }
}

/// The `NodeLost` alerts since the receiver exists, by fingerprint.
#[derive(Default)]
pub struct FiredAlerts {
    index: u64,
    firing: BTreeSet<u64>,
    /// When each has last begun to fire.
    starts: BTreeMap<u64, String>,
}

impl FiredAlerts {
    pub fn applied(&mut self, index: u64, state: &State) {
        if index <= self.index || state.notifications().queues().next().is_none() {
            return;
        }
        self.index = index;
        let before = std::mem::take(&mut self.firing);
        for alert in state.alerts().firing().filter(|alert| alert.name() == "NodeLost") {
            let fingerprint = alert.id.fingerprint;
            self.firing.insert(fingerprint);
            if !before.contains(&fingerprint) {
                self.starts.insert(fingerprint, alert.firing_since.unwrap().to_rfc3339());
            }
        }
    }

    fn are_delivered(&self, messages: &[Value]) -> bool {
        let all = messages.iter().filter_map(|message| message["alerts"].as_array()).flatten();
        self.starts.iter().all(|(fingerprint, start)| {
            let text = format!("{fingerprint:016x}");
            let mut own = all.clone().filter(|alert| alert["fingerprint"] == text);
            own.any(|alert| alert["status"] == "firing" && alert["startsAt"] == *start)
                && (self.firing.contains(fingerprint)
                    || own.any(|alert| alert["status"] == "resolved"))
        })
    }
}

/// Waits for their delivery, and returns their number.
pub fn check(cluster: &mut Cluster) -> u64 {
    cluster.until("the receiver to get every NodeLost", DELIVERY_TIMEOUT, |cluster| {
        let messages = cluster.kernel.outside.accepted();
        let invariants = cluster.invariants();
        invariants.alerts.index > 0 && invariants.alerts.are_delivered(&messages)
    });
    cluster.invariants().alerts.starts.len() as u64
}
