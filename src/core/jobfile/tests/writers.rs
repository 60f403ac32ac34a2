//! The key `writers` of a mount.

use super::*;

#[test]
fn exclusive_is_written_again_and_excludes_a_canary() {
    let file =
        "job: a\nimage: b\nreplicas: 1\nvolumes: [{ source: v, target: /v, writers: exclusive }]\n";
    let job = one(file);
    assert_eq!(writer::redacted(&job)["volumes"][0]["writers"], "exclusive");
    let canary = format!("{file}update: {{ strategy: canary, order: start-first }}");
    assert!(problems(&canary, Format::Yaml)[0].contains("use strategy: rolling"));
    let unknown = file.replace("exclusive", "several");
    assert!(problems(&unknown, Format::Yaml)[0].contains("one, many, exclusive"));
}
