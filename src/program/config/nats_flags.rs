//! The settings of the NATS endpoint.

use std::net::SocketAddr;

use clap::Args;

/// The NATS endpoint: of `orch server` and `orch dev`.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "NATS")]
pub struct NatsFlags {
    /// Address to listen on for NATS clients, for example 0.0.0.0:4222 [default: none]
    #[arg(long, env = "ORCH_NATS_ADDR", value_name = "IP:PORT")]
    pub nats_addr: Option<SocketAddr>,
}
