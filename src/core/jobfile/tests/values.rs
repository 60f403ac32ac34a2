//! Values are hidden by their place, and a file with a hidden one is refused.

use serde_json::{Value, json};

use crate::model::jobs::job::JobSpec;
use crate::values::{KnownValues, hide};
use crate::{Format, read, writer};

fn job(keys: &Value) -> JobSpec {
    let mut file = keys.clone();
    file["job"] = json!("web");
    file["image"] = json!("web:1");
    read(&file.to_string(), Format::Json).unwrap().remove(0)
}

#[test]
fn every_place_of_a_value_is_hidden_whatever_its_name() {
    let task = json!({
        "environment": { "COLOR": "hush", "A": { "template": "hush" }, "B": { "secret": "name" } },
        "entrypoint": ["hush"],
        "healthcheck": [{ "command": ["ping", "hush"] }],
        "config": { "/a": { "content": "hush" } },
        "logging": { "options": { "a": "hush" } },
    });
    for document in [
        // The names of tasks and steps are the user's, and may be those of keys.
        json!({ "tasks": { "labels": task, "environment": task, "config": task } }),
        json!({ "steps": { "inputs": { "run": "echo hush", "services": { "env": task } } } }),
        json!({ "steps": { "a": { "set": { "color": "hush", "db": { "a": "hush" } } } } }),
        json!({ "inputs": { "color": { "type": "string", "default": "hush" } } }),
        json!({ "trigger": [{ "every": "1h", "inputs": { "color": "hush" } }] }),
        json!({ "env": { "A": "hush" }, "healthChecks": [{ "command": { "value": "a hush" } }] }),
        json!({ "containers": [{ "exec": { "command": { "shell": "hush" } } }] }),
        json!({ "environmentVariables": [{ "name": "A", "value": "hush" }], "command": "hush" }),
        json!({ "labels": { "chronos.job": r#"{"arguments":["hush"]}"# } }),
        json!({ "fetch": [{ "url": "https://b/c?a=hush" }], "labels": { "a": "x://a:hush@b" } }),
    ] {
        let shown = hide(document).to_string();
        assert!(!shown.contains("hush"), "{shown}");
    }
    assert_eq!(hide(task)["environment"]["B"]["secret"], "name");
    let public = json!({
        "id": "/shop", "image": "shop:1", "env": { "EMPTY": "" }, "ports": { "command": 80 },
        "labels": { "password": "shop", "command": "http://shop/a@b" },
    });
    assert_eq!(hide(public.clone()), public);
}

#[test]
fn a_file_with_a_hidden_value_is_refused() {
    for (keys, field) in [
        (json!({ "environment": { "PW": "hush" } }), "environment.PW"),
        (json!({ "environment": { "URL": "x://a:hush@b" } }), "environment.URL"),
        (json!({ "command": ["a", "--password=hush"] }), "command"),
        (
            json!({ "config": { "/a": { "content": "AA==", "encoding": "base64" } } }),
            "config./a.content",
        ),
    ] {
        let stored = job(&keys);
        let mut again = job(&hide(keys));
        let error = writer::fill_hidden(&mut again, Some(&stored)).unwrap_err();
        assert!(error.contains(&format!("{field} has (hidden)")), "{error}");
    }
    let mut script = job(&json!({ "config": { "/a.js": { "content": "if (hidden) {}" } } }));
    writer::fill_hidden(&mut script, None).unwrap();
    let stored = job(&json!({ "command": ["node", "-e", "if (hidden) {}"] }));
    writer::fill_hidden(&mut stored.clone(), Some(&stored)).unwrap();
}

fn output_of(keys: &Value, text: &str) -> String {
    let mut text = text.to_owned();
    KnownValues::of(writer::with_secrets(&job(keys))).replace_in(&mut text);
    text
}

#[test]
fn long_values_are_replaced_in_output() {
    let keys = json!({
        "environment": { "A": "1hush-hush-hush9", "B": "postgres", "C": "the first line\nthe second line" },
        "command": ["/usr/local/bin/serve", "/etc/serve/main.conf", "--a=quiet-quiet-1"],
    });
    for (text, shown) in [
        ("postgres refuses 1hush-hush-hush9.", "postgres refuses $A."),
        ("[the first line / the second line]", "[$C / $C]"),
        ("/usr/local/bin/serve: no /etc/serve/main.conf", ""),
        ("bad value quiet-quiet-1", "bad value (hidden)"),
        ("no route to db://app:é@db", "no route to db://app:(hidden)@db"),
        // An agent has cut these.
        ("sh-hush-hush9 is wrong", "$A is wrong"),
        ("cli 1hush-hush… exited with code 1", "cli $A… exited with code 1"),
    ] {
        assert_eq!(output_of(&keys, text), if shown.is_empty() { text } else { shown });
    }
}

#[test]
fn replacing_makes_output_only_a_little_longer() {
    let keys = json!({ "environment": { "A".repeat(100): "twelve-chars" } });
    assert_eq!(output_of(&keys, &"twelve-chars".repeat(10)).len(), 188);
}
