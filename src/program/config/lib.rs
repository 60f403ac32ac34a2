//! Settings: file + environment + flags -> the plain values with which `node` starts a process.
//!
//! A setting has one name everywhere: `--api-addr`, `ORCH_API_ADDR`, and `api_addr` in the file's
//! `[server]` table. Flags win over the environment, the environment over the file.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use orch_auth as auth;
use orch_env::{clock, disk, net};
use orch_model as model;
use orch_zookeeper as zookeeper;

pub mod limits;
mod acme_flags;
mod bench_flags;
mod bench_schedule_flags;
mod bench_runner;
mod chronos_flags;
mod consensus_settings;
mod error;
mod expect_flag;
mod file;
mod flags;
mod guard_flags;
mod log_flags;
mod marathon_flags;
mod mesos_flags;
mod nats_flags;
mod network_flags;
mod recovery;
mod runner;
mod proxy_flags;
mod secure_flags;
mod show;
mod trace_flags;
mod zk_flags;

pub use self::acme_flags::{AcmeFlags, tsig_key};
pub use self::bench_flags::{
    BackupBenchArgs, BenchArgs, BenchVerb, ImageBenchArgs, MesosBenchArgs, PartArg,
    VolumeBenchArgs, VolumePart, WorkloadArg,
};
pub use self::bench_runner::{BenchApi, BenchContext, BenchFailure, BenchOutput};
pub use self::bench_schedule_flags::{ScheduleBenchArgs, ScheduleCase};
pub use self::chronos_flags::ChronosFlags;
pub use self::consensus_settings::ConsensusSettings;
pub use self::file::{ConfigFileError, lenient, peek, server_data_dir, tables, with_file};
pub use self::flags::{
    AgentFlags, DevFlags, NodeFlags, ProcessConfig, ProxyPart, SERVER_DATA_DIR, ServerFlags,
    ServerPart, SettingsError, host_name,
};
pub use self::guard_flags::{AuditExport, AuditFlags, RateFlags};
pub use self::log_flags::LogFlags;
pub use self::marathon_flags::MarathonFlags;
pub use self::mesos_flags::MesosFlags;
pub use self::nats_flags::NatsFlags;
pub use self::network_flags::NetworkFlags;
pub use self::proxy_flags::{BalancerFlags, HostedProxyFlags, ProxyFlags};
pub use self::recovery::RecoverySettings;
pub use self::runner::{JOINING_STATUS, ProcessFailure, ProcessRunner, RELOADED, StopSignals};
pub use self::secure_flags::{JoinFlags, SecureFlags};
pub use self::show::{EffectiveSetting, SettingSource, effective};
pub use self::trace_flags::TraceFlags;
pub use self::zk_flags::ZkFlags;
