//! Feeds `readers::nats`.
#![no_main]

#[path = "../readers/nats.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
