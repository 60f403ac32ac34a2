//! One binary for all tests that start the real program.
//!
//! They need Docker, Debian's busybox-static and its zookeeper; `scripts/test` sees to them. Each
//! test has a cluster of its own on loopback addresses of its own, and ends what it started.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail where it stands")]
#![allow(unreachable_pub, reason = "pub here says: for all test files")]
#![allow(clippy::print_stderr, clippy::print_stdout, reason = "figures and logs of a failed test")]

mod support;

mod agent;
mod alert_rules;
mod api;
mod architecture;
mod bad_input;
mod backups;
mod bench_image;
mod bench_input;
mod bench_schedule;
mod bench_mesos;
mod bench_volume;
mod check_hosts;
mod chronos;
mod cluster_network;
mod completion;
mod compose;
mod consensus;
mod console;
mod control_characters;
mod cron;
mod declared;
mod dependencies;
mod deploy;
mod dev;
mod durability;
mod engine;
mod examples;
mod faults;
mod fetch;
mod fuzz_smoke;
mod git_client;
mod history;
mod hosts;
mod images;
mod inside;
mod jetstream;
mod job_options;
mod jobs;
mod limits;
mod manual;
mod marathon;
mod membership;
mod mesos;
mod metronome;
mod migrate;
mod migrate_survey;
mod network;
mod node_faults;
mod notifications;
mod partition;
mod pipeline;
mod podman;
mod pools;
mod previews;
mod projects;
mod proxy;
mod registries;
mod release;
mod releases;
mod renamed;
mod rest;
mod rollouts;
mod room;
mod scheduling;
mod secrets;
mod security;
mod server;
mod settings;
mod simulated_nodes;
mod sources;
mod survival;
mod topics;
mod traces;
mod traffic;
mod trouble;
mod tutorial;
mod upgrades;
mod view;
mod volumes;
mod workflows;
mod zookeeper;
