//! Answers four-letter commands. The output must stay in ZooKeeper's own format, which tools parse.
//!
//! `monitor` has the statistics of `mntr` and the settings of `conf`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Conn, ConnStage, Hub, LatencyStats};
use crate::jute::op::Op;

/// The newest version of ZooKeeper whose protocol is supported, since tools check it, and the date
/// of its release, which they expect behind it.
pub(super) const VERSION: &str = "3.9.3-orch, built on 2024-10-17 00:00 UTC";
/// The response while a server has no leader; health checks match this text.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// The role of the server, as ZooKeeper names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ZkRole {
    Standalone,
    Leader,
    Follower,
    /// Without a leader, for clients that accept that.
    ReadOnly,
}

impl ZkRole {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Standalone => "standalone",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::ReadOnly => "read-only",
        }
    }
}

impl Hub {
    /// The response to a command.
    pub(super) fn run_command(&mut self, word: &str) -> String {
        let role = self.role();
        // These are answered without a leader too.
        match (word, role) {
            ("ruok", _) => return "imok".to_owned(),
            ("isro", None) => return "null".to_owned(),
            ("isro", Some(ZkRole::ReadOnly)) => return "ro".to_owned(),
            ("isro", Some(_)) => return "rw".to_owned(),
            ("gtmk" | "stmk", _) => return "0".to_owned(),
            ("envi", _) => return self.environment(),
            _ => {}
        }
        let Some(role) = role else { return NOT_SERVING.to_owned() };
        match word {
            "srvr" => self.server(role, false),
            "stat" => self.server(role, true),
            "mntr" => self.monitor(role),
            "cons" => {
                let lines = self.conns.values().map(|conn| self.format_conn(conn, true));
                lines.collect::<String>() + "\n"
            }
            "crst" => {
                for conn in self.conns.values_mut() {
                    conn.stats.reset();
                }
                "Connection stats reset.\n".to_owned()
            }
            "srst" => {
                (self.received, self.sent, self.latency) = (0, 0, LatencyStats::default());
                "Server stats reset.\n".to_owned()
            }
            "conf" => self.settings(),
            "dirs" => {
                // The size of the tree, which has no directory of its own.
                format!("datadir_size: {}\nlogdir_size: 0\n", self.tree().data_bytes())
            }
            "dump" => self.dump(),
            "hash" => {
                let tree = self.tree();
                format!(
                    "zxid: 0x{:x} digest version: 2 digest: 0x{:x}\n",
                    tree.zxid(),
                    tree.digest()
                )
            }
            "wchs" => {
                let (watches, paths, conns) = self.watches.counts();
                format!("{conns} connections watching {paths} paths\nTotal watches:{watches}\n")
            }
            "wchc" => {
                let mut text = String::new();
                for id in self.watches.conns() {
                    let session = self.conns.get(&id).map_or(0, |conn| conn.session);
                    let _ = writeln!(text, "0x{session:x}");
                    for path in self.watches.paths_of(id) {
                        let _ = writeln!(text, "\t{path}");
                    }
                }
                text + "\n"
            }
            "wchp" => {
                let mut by_path = BTreeMap::<_, Vec<i64>>::new();
                for id in self.watches.conns() {
                    let session = self.conns.get(&id).map_or(0, |conn| conn.session);
                    for path in self.watches.paths_of(id) {
                        by_path.entry(path.clone()).or_default().push(session);
                    }
                }
                let mut text = String::new();
                for (path, mut sessions) in by_path {
                    let _ = writeln!(text, "{path}");
                    sessions.dedup();
                    for session in sessions {
                        let _ = writeln!(text, "\t0x{session:x}");
                    }
                }
                text + "\n"
            }
            _ => String::new(),
        }
    }

    /// None while the server can't serve clients: it has no leader, or has not joined its cluster.
    fn role(&self) -> Option<ZkRole> {
        let leader = self.context.leadership.borrow().leader.clone();
        let leader = match leader {
            Some(leader) if self.has_leader() => leader,
            _ => return self.context.config.read_only.then_some(ZkRole::ReadOnly),
        };
        Some(match self.context.consensus.server_addrs().len() {
            0 | 1 => ZkRole::Standalone,
            _ if leader.id == self.context.consensus.me().id => ZkRole::Leader,
            _ => ZkRole::Follower,
        })
    }

    pub(super) fn outstanding(&self) -> usize {
        self.conns.values().map(|conn| conn.pipeline.len()).sum()
    }

    fn server(&self, role: ZkRole, with_clients: bool) -> String {
        let tree = self.tree();
        let mut text = format!("Zookeeper version: {VERSION}\n");
        if role == ZkRole::ReadOnly {
            text.push_str("READ-ONLY mode; serving only read-only clients\n");
        }
        if with_clients {
            text.push_str("Clients:\n");
            for conn in self.conns.values() {
                text.push_str(&self.format_conn(conn, false));
            }
            text.push('\n');
        }
        let (min, avg, max) = self.latency.summary();
        let _ = write!(
            text,
            "Latency min/avg/max: {min}/{avg:.4}/{max}\nReceived: {}\nSent: {}\nConnections: {}\n\
             Outstanding: {}\nZxid: 0x{:x}\nMode: {}\nNode count: {}\n",
            self.received,
            self.sent,
            self.conns.len(),
            self.outstanding(),
            tree.zxid(),
            role.name(),
            tree.node_count(),
        );
        text
    }

    fn environment(&self) -> String {
        let me = self.context.consensus.me();
        let host = me.api_addr.rsplit_once(':').map_or(me.api_addr.as_str(), |(host, _)| host);
        format!(
            "Environment:\nzookeeper.version={VERSION}\nhost.name={host}\nos.name={}\nos.arch={}\n",
            std::env::consts::OS,
            std::env::consts::ARCH
        )
    }

    fn dump(&self) -> String {
        let tree = self.tree();
        let mut text =
            format!("SessionTracker dump:\nGlobal Sessions({}):\n", tree.session_count());
        for (id, session) in tree.sessions() {
            let _ = writeln!(text, "0x{id:x}\t{}ms", session.timeout);
        }
        text.push_str("ephemeral nodes dump:\n");
        let owners = tree.sessions().filter(|(id, _)| tree.ephemerals_of(*id).next().is_some());
        let owners: Vec<i64> = owners.map(|(id, _)| id).collect();
        let _ = writeln!(text, "Sessions with Ephemerals ({}):", owners.len());
        for id in owners {
            let _ = writeln!(text, "0x{id:x}:");
            for path in tree.ephemerals_of(id) {
                let _ = writeln!(text, "\t{path}");
            }
        }
        let open = self.conns.values().filter(|conn| conn.stage == ConnStage::Open);
        let open: Vec<&Conn> = open.collect();
        let _ = writeln!(text, "Connections dump:\nConnections ({}):", open.len());
        for conn in open {
            let _ = writeln!(text, "\tip: /{} sessionId: 0x{:x}", conn.peer, conn.session);
        }
        text
    }

    /// A line for one connection.
    fn format_conn(&self, conn: &Conn, long: bool) -> String {
        let figures = &conn.stats;
        let clock = &self.context.clock;
        let mut text = format!(
            " /{}[1](queued={},recved={},sent={}",
            conn.peer,
            conn.pipeline.len(),
            figures.received,
            figures.sent
        );
        if long && conn.session != 0 {
            let (min, avg, max) = figures.latency.summary();
            let op = figures.last_op.map_or("NA", short_name);
            let since = clock.now().0.saturating_sub(figures.since.elapsed().as_millis() as u64);
            let _ =
                write!(text, ",sid=0x{:x},lop={op},est={since},to={}", conn.session, conn.timeout);
            if let Some(xid) = figures.last_xid {
                let _ = write!(text, ",lcxid=0x{xid:x}");
            }
            let answered = figures
                .answered
                .map_or(0, |at| clock.uptime().saturating_sub(at.elapsed()).as_millis());
            let _ = write!(
                text,
                ",lzxid=0x{:x},lresp={answered},llat={},minlat={min},avglat={},maxlat={max}",
                figures.last_zxid,
                figures.latency.last(),
                avg as u64
            );
        }
        text + ")\n"
    }
}

/// ZooKeeper's four-letter name of an operation.
fn short_name(op: Op) -> &'static str {
    match op {
        Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => "CREA",
        Op::Delete | Op::DeleteContainer => "DELE",
        Op::Exists => "EXIS",
        Op::GetData => "GETD",
        Op::SetData => "SETD",
        Op::GetAcl => "GETA",
        Op::SetAcl => "SETA",
        Op::GetChildren | Op::GetChildren2 => "GETC",
        Op::Sync => "SYNC",
        Op::Ping => "PING",
        Op::Check => "CHEC",
        Op::Multi => "MULT",
        Op::MultiRead => "MLTR",
        Op::SetWatches | Op::SetWatches2 => "SETW",
        Op::AddWatch => "ADDW",
        Op::CheckWatches => "CHKW",
        Op::RemoveWatches => "REMW",
        Op::CreateSession => "SESS",
        Op::CloseSession => "CLOS",
        Op::GetEphemerals => "GETE",
        Op::GetAllChildrenNumber => "GETACN",
        _ => "NA",
    }
}
