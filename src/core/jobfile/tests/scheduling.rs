//! Shares and models of GPUs, `placement.avoid` and `gang`.

use super::*;

#[test]
fn scheduling_keys_are_written_as_read() {
    for keys in [
        "resources: { gpu: 0.25 }",
        "resources: { gpu: 2, gpu_model: [A100, RTX 4090] }",
        "placement: { avoid: db }",
        "placement: { avoid: { job: db, by: attr.zone } }",
        "per: node, placement: { avoid: [db, { job: cache, by: node.class }] }",
        "completions: 4, gang: true",
    ] {
        let job = one(&format!("{{ job: a, image: a, {keys} }}"));
        let written = crate::writer::with_secrets(&job).to_string();
        assert_eq!(read(&written, Format::Json).unwrap(), [job]);
    }
}

#[test]
fn scheduling_keys_that_cannot_work_are_refused() {
    let two = |gpu: &str| {
        let task = |gpu: &str| format!("{{ image: a, resources: {{ gpu: {gpu} }} }}");
        format!("tasks: {{ x: {}, z: {} }}", task("0.5"), task(gpu))
    };
    for (keys, expected) in [
        ("image: a, resources: { gpu: 1.5 }", "or a share of one"),
        ("image: a, resources: { gpu_model: T4 }", "needs gpu"),
        ("image: a, resources: { gpu: 1, gpu_model: 'T4|A10' }", "not the name of a model"),
        (two("1").as_str(), "one device"),
        (two("0.6").as_str(), "one device"),
        ("image: a, placement: { avoid: a }", "max_per_node"),
        ("image: a, placement: { avoid: bank/db }", "another project"),
        ("image: a, placement: { avoid: { by: attr.zone } }", "is missing"),
        ("image: a, placement: { avoid: db, with: db }", "also under with"),
        ("steps: { s: { run: x, placement: { avoid: db } } }", "whole job"),
        ("image: a, replicas: 2, gang: true", "batch jobs only"),
        ("steps: { s: { run: x } }, gang: true", "not possible"),
        ("image: a, completions: 4, parallelism: 2, gang: true", "remove parallelism"),
        ("image: a, completions: 1001, gang: true", "lower completions"),
    ] {
        let found = problems(&format!("{{ job: a, {keys} }}"), Format::Yaml).join("\n");
        assert!(found.contains(expected), "{keys}: {found}");
    }
}
