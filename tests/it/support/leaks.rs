//! Searches for leaked secret values. Each value that a test uses begins with [`MARK`], and every
//! cluster that gets one is searched for it when its test ends.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// What the values of all secrets in tests begin with.
pub const MARK: &str = "hush-";

/// Whether bytes have such a value, as it is or in a usual encoding.
pub fn has_value(bytes: &[u8]) -> bool {
    let hex: String = MARK.bytes().map(|byte| format!("{byte:02x}")).collect();
    let numbers: Vec<_> = MARK.bytes().map(|byte| byte.to_string()).collect();
    let forms = [MARK, &STANDARD.encode(MARK)[..6], &hex, &numbers.join(","), &numbers.join(", ")];
    // The standard library searches texts fast, also in tests.
    let text = String::from_utf8_lossy(bytes);
    forms.iter().any(|form| text.contains(form))
}

/// The files below a directory that have one, and the processes with one in their arguments.
pub fn leaks(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut pending = vec![directory.to_owned()];
    while let Some(path) = pending.pop() {
        if path.is_symlink() {
            continue;
        }
        pending
            .extend(std::fs::read_dir(&path).into_iter().flatten().flatten().map(|one| one.path()));
        if path.is_file() && has_value(&std::fs::read(&path).unwrap_or_default()) {
            found.push(path.display().to_string());
        }
    }
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = processes.filter_map(|one| std::fs::read(one.path().join("cmdline")).ok());
    let own =
        lines.filter(|line| line.starts_with(super::program().as_os_str().as_encoded_bytes()));
    found.extend(
        own.filter(|line| has_value(line)).map(|line| String::from_utf8_lossy(&line).into()),
    );
    found
}
