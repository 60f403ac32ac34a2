//! The settings files of every release mean what they meant.
//!
//! `tests/fixtures/settings` has the sample files of each release with all their keys set, and
//! beside each what that release's `orch config show` has printed of it.

use serde_json::Value;

use super::fixtures::directory;
use super::replay::paths_in;
use crate::support::orch;

#[test]
fn the_settings_files_of_every_release_are_read() {
    let releases = paths_in(&directory().join("settings"));
    let files = releases.iter().flat_map(|release| paths_in(release));
    for file in files.filter(|file| file.extension().is_some_and(|kind| kind == "toml")) {
        let command = file.file_stem().unwrap().to_str().unwrap();
        let show = ["config", "show", command, "--config", file.to_str().unwrap(), "-o", "json"];
        let found = orch(&show).ok().json();
        let expected = std::fs::read(file.with_extension("json")).unwrap();
        let expected: serde_json::Map<String, Value> = serde_json::from_slice(&expected).unwrap();
        assert!(!expected.is_empty(), "{}", file.display());
        for (key, value) in expected {
            let row = found.as_array().unwrap().iter().find(|row| row["name"] == key);
            assert_eq!(row.map(|row| &row["value"]), Some(&value), "{}: {key}", file.display());
        }
    }
}
