//! The file that replaces `.env`, and variables whose source is missing.

use super::*;

struct Checkout(tempfile::TempDir);

impl Checkout {
    fn new(files: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        Self(directory)
    }

    /// Reads files for the project `staging`, and sends relative paths.
    fn read(&self, files: &[&str], env_files: &[&str]) -> Result<JobFiles, Failure> {
        let paths =
            |names: &[&str]| Vec::from_iter(names.iter().map(|name| self.0.path().join(name)));
        let flags = ComposeFlags {
            files: FileFlags { env_file: paths(env_files), several_projects: false },
            send_files: Some(true),
            ..ComposeFlags::default()
        };
        read_all(&paths(files), &ProjectFlag { project: Some("staging".parse().unwrap()) }, &flags)
    }
}

#[test]
fn the_chosen_files_replace_dot_env_in_every_place() {
    let compose = "name: shop
include: [more.yaml]
services:
  web:
    image: web:${RELEASE}
    env_file: [./.env, web/.env]
    volumes: ['./.env:/app/.env:ro']
";
    let checkout = Checkout::new(&[
        ("compose.yaml", compose),
        ("more.yaml", "services: { more: { image: 'more:${ONLY:-1}' } }"),
        ("jobs/nightly.yaml", "job: nightly\nimage: a\nenv_file: [.env, ../.env]\n"),
        (".env", "RELEASE=production\nONLY=production\n"),
        ("web/.env", "OWN=kept\n"),
        ("first", "RELEASE=early\nSTAGE=test"),
        ("second", "RELEASE=${STAGE}-7\n"),
    ]);
    let files = ["compose.yaml", "jobs/nightly.yaml"];
    let found = checkout.read(&files, &["first", "second"]).unwrap();
    for file in &found.files {
        assert!(file.text.contains(r#""RELEASE":"test-7""#), "{}", file.text);
        assert!(!file.text.contains("production"), "{}", file.text);
    }
    let services = &found.files[1].text;
    assert!(services.contains("web:test-7") && services.contains("kept"), "{services}");
    assert!(checkout.read(&files, &["absent"]).unwrap_err().message.contains("absent"));
}

#[test]
fn dot_env_stays_in_the_project_that_the_files_name() {
    let services = "services: { web: { image: a } }\n";
    let read = |name: &str, dot_env: &str, chosen: &[&str]| {
        let compose = format!("{name}\n{services}");
        Checkout::new(&[("c.yaml", &compose), (".env", dot_env)]).read(&["c.yaml"], chosen)
    };
    for (name, dot_env) in [("name: shop", "A=1"), ("", "COMPOSE_PROJECT_NAME=shop")] {
        let refused = read(name, dot_env, &[]).unwrap_err();
        assert!(refused.exit == Exit::USAGE && refused.hint.contains("--env-file"), "{refused}");
        read(name, dot_env, &[".env"]).unwrap();
    }
    read("name: Staging", "A=1", &[]).unwrap();
    read("", "A=1", &[]).unwrap();
}

#[test]
fn no_copy_of_dot_env_or_of_a_chosen_file_is_sent() {
    for copy in ["A=production\n", "A=staging\n"] {
        let checkout = Checkout::new(&[
            ("c.yaml", "services: { web: { image: a, volumes: ['./conf:/conf:ro'] } }"),
            (".env", "A=production\n"),
            ("chosen", "A=staging\n"),
            ("conf/copy", copy),
        ]);
        let refused = checkout.read(&["c.yaml"], &["chosen"]).unwrap_err();
        assert!(refused.details.contains("can't be sent"), "{}", refused.details);
    }
}

#[test]
fn variables_without_a_source_are_found() {
    let compose = "services:
  map:
    image: a
    environment: { A: '${NONE}', B: '${NONE:-}', C: 'x${VIA}', D: , FINE: '${NONE:-1}', EMPTY: '' }
  list: { image: a, environment: ['E=${NONE:-}'], env_file: [{ path: absent, required: false }] }
  whole: { image: a, environment: { A: '${SET}' } }
";
    let checkout = Checkout::new(&[
        ("c.yaml", compose),
        ("job.yaml", "job: own\nimage: a\nenv_file: .env\n"),
        (".env", "FIRST=${NONE}\nVIA=a${FIRST}\nSET=1\nPASSED_ON\n"),
    ]);
    let found = checkout.read(&["c.yaml", "job.yaml"], &[]).unwrap();
    let describe = |(id, missing): (JobId, MissingValues)| {
        format!("{}: {} {:?}", id.name, Vec::from_iter(missing.variables).join(" "), missing.file)
    };
    assert_eq!(
        Vec::from_iter(found.missing.into_iter().map(describe)),
        ["list: E Some(\"absent\")", "map: A B C D None", "own: FIRST PASSED_ON VIA None"]
    );
}
