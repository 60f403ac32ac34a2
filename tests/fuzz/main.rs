//! Feeds the reader that `ORCH_FUZZ_READER` names: one program for all, which is linked once.
#![no_main]

mod readers;

use std::sync::LazyLock;

static READER: LazyLock<readers::Reader> = LazyLock::new(|| {
    let wanted = std::env::var("ORCH_FUZZ_READER").unwrap_or_default();
    let found = readers::ALL.iter().find(|(name, _)| *name == wanted);
    let names: Vec<_> = readers::ALL.iter().map(|(name, _)| *name).collect();
    found.unwrap_or_else(|| panic!("set ORCH_FUZZ_READER to one of: {}", names.join(", "))).1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| READER(data));
