//! Compose files, with those that they refer to.

use std::collections::BTreeMap;

use orch::jobfile::FileLoader;
use orch::jobfile::compose::{ComposeFile, ComposeOptions, is_compose, read};

/// Files that refer to each other.
#[derive(Clone)]
struct Files(BTreeMap<String, String>);

/// Their names: the first is the one that is read.
const NAMES: [&str; 4] = ["compose.yaml", "other.yaml", ".env", "app.env"];

impl FileLoader for Files {
    fn file(&self, path: &str) -> Result<Option<String>, String> {
        Ok(self.0.get(path.trim_start_matches("/srv/")).cloned())
    }

    fn bytes(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        self.file(path).map(|text| text.map(String::into_bytes))
    }

    fn directory(&self) -> String {
        "/srv".to_owned()
    }

    fn variable(&self, name: &str) -> Option<String> {
        name.len().is_multiple_of(2).then(|| name.to_lowercase())
    }

    fn warn(&self, text: String) {
        assert!(!text.is_empty());
    }
}

/// Files with a zero byte between them.
pub fn feed(data: &[u8]) {
    let texts =
        data.split(|byte| *byte == 0).map(|text| String::from_utf8_lossy(text).into_owned());
    let files: BTreeMap<String, String> =
        NAMES.iter().map(|name| (*name).to_owned()).zip(texts).collect();
    let Some(text) = files.get(NAMES[0]).cloned() else { return };
    let _ = is_compose(&text);
    let given = vec![ComposeFile { name: NAMES[0].to_owned(), text }];
    let choice = ComposeOptions {
        spread: Some(data.len().is_multiple_of(2)),
        build: data.len().is_multiple_of(3),
        ..Default::default()
    };
    match read(given, Box::new(Files(files)), &choice) {
        Ok(found) => assert!(!found.jobs.is_empty() && found.jobs.len() <= found.names.len()),
        Err(refused) => {
            assert!(!refused.problems.is_empty(), "refused without a reason");
            for problem in refused.problems {
                assert!(!problem.message.is_empty());
                assert!(usize::from(problem.file) <= refused.files.len(), "{problem}");
            }
        }
    }
}
