//! Feeds `readers::volume`.
#![no_main]

#[path = "../readers/volume.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
