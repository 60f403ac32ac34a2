//! Feeds `readers::identity`.
#![no_main]

#[path = "../readers/identity.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
