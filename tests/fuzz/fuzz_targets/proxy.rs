//! Feeds `readers::proxy`.
#![no_main]

#[path = "../readers/proxy.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
