//! Feeds `readers::zookeeper_settings`.
#![no_main]

#[path = "../readers/zookeeper_settings.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
