//! The statistics of `mntr` and the settings of `conf`, under ZooKeeper's names.
//!
//! `mntr` has every gauge of a ZooKeeper that has a meaning here; the counters of its internal
//! queues have none.

use std::fmt::Write as _;

use super::admin_commands::{VERSION, ZkRole};
use super::{Hub, ResponseSizes};
use crate::observe::metrics::open_files;

impl Hub {
    pub(super) fn monitor(&self, role: ZkRole) -> String {
        let tree = self.tree();
        let (watches, ..) = self.watches.counts();
        let (min, avg, max) = self.latency.summary();
        let mut text = String::new();
        let mut row = |name: &str, value: &dyn std::fmt::Display| {
            let _ = writeln!(text, "zk_{name}\t{value}");
        };
        row("version", &VERSION);
        row("server_state", &role.name());
        row("uptime", &self.started.elapsed().as_millis());
        row("num_alive_connections", &self.conns.len());
        row("outstanding_requests", &self.outstanding());
        row("packets_received", &self.received);
        row("packets_sent", &self.sent);
        row("min_latency", &min);
        row("avg_latency", &format_args!("{avg:.4}"));
        row("max_latency", &max);
        row("znode_count", &tree.node_count());
        row("ephemerals_count", &tree.ephemeral_count());
        row("approximate_data_size", &tree.data_bytes());
        row("watch_count", &watches);
        row("global_sessions", &tree.session_count());
        row("local_sessions", &self.conns.values().filter(|conn| conn.is_local).count());
        if let Some((open, max_open)) = open_files() {
            row("open_file_descriptor_count", &open);
            row("max_file_descriptor_count", &max_open);
        }
        let mut answered: Vec<_> = self.conns.values().map(|conn| &conn.stats).collect();
        answered.sort_by_key(|figures| figures.answered);
        let sizes =
            answered.iter().fold(self.sizes, |all, one| ResponseSizes::merge(all, one.sizes));
        let size = |of: fn(ResponseSizes) -> usize| sizes.map_or(-1, |sizes| of(sizes) as i64);
        row("last_client_response_size", &size(|sizes| sizes.last));
        row("max_client_response_size", &size(|sizes| sizes.max));
        row("min_client_response_size", &size(|sizes| sizes.min));
        row("connection_drop_probability", &"0.0");
        match role {
            ZkRole::Leader => {
                row("peer_state", &"leading - broadcast");
                // Right after an election they are not known yet.
                let followers = self.context.followers.borrow().clone().unwrap_or_default();
                row("learners", &(followers.voting + followers.others));
                row("followers", &followers.voting);
                row("synced_followers", &followers.voting);
                row("synced_non_voting_followers", &followers.others);
                row("synced_observers", &0);
                row("pending_syncs", &self.deferred.len());
                row("leader_uptime", &followers.leads_for().as_millis());
            }
            ZkRole::Follower => row("peer_state", &"following - broadcast"),
            ZkRole::Standalone | ZkRole::ReadOnly => {}
        }
        if matches!(role, ZkRole::Leader | ZkRole::Follower) {
            row("quorum_size", &self.context.consensus.server_addrs().len());
        }
        row("read_only", &i32::from(role == ZkRole::ReadOnly));
        text
    }

    pub(super) fn settings(&self) -> String {
        let config = &self.context.config;
        let tree = self.tree();
        let me = self.context.consensus.me().rpc_addr;
        let own_port = me.rsplit_once(':').map_or("0", |(_, port)| port);
        let dir = config.data_dir.display();
        let bytes = tree.data_bytes();
        let mut text = format!(
            "clientPort={}\nsecureClientPort={}\ndataDir={dir}\ndataDirSize={bytes}\n\
             dataLogDir={dir}\ndataLogSize={bytes}\ntickTime={}\nmaxClientCnxns={}\n\
             minSessionTimeout={}\nmaxSessionTimeout={}\nclientPortListenBacklog=-1\n\
             jute.maxbuffer={}\nserverId={}\n",
            config.addr.map_or(-1, |addr| i32::from(addr.port())),
            config.tls.as_ref().map_or(-1, |(addr, _)| i32::from(addr.port())),
            config.tick.0,
            config.max_connections_per_address,
            config.timeouts().0,
            config.timeouts().1,
            config.max_request,
            tree.listed_number(&me).unwrap_or(0),
        );
        if self.context.consensus.server_addrs().len() > 1 {
            let _ = writeln!(text, "quorumPort={own_port}\npeerType=0\nmembership: ");
            text.extend(tree.listed_servers().map(|line| line + "\n"));
        }
        text
    }
}
