//! Feeds `readers::step_outputs`.
#![no_main]

#[path = "../readers/step_outputs.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
