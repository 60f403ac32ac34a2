//! Feeds `readers::git`.
#![no_main]

#[path = "../readers/git.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(|data: &[u8]| reader::feed(data));
