//! Feeds `readers::netlink`.
#![no_main]

#[path = "../readers/netlink.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
