//! Feeds `readers::mesos`.
#![no_main]

#[path = "../readers/mesos.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
