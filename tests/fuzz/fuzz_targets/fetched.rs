//! Feeds `readers::fetched`.
#![no_main]

#[path = "../readers/fetched.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
