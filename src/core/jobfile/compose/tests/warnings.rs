//! Warnings about values that don't become what their author means.

use std::cell::RefCell;
use std::rc::Rc;

use super::*;
use crate::FileListing;
use crate::model::volumes::directory::below;

/// A machine that records the warnings.
struct Recorder(Here, Rc<RefCell<Vec<String>>>);

impl FileLoader for Recorder {
    fn bytes(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        self.0.bytes(path)
    }

    fn directory(&self) -> String {
        self.0.directory()
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.0.variable(name)
    }

    fn warn(&self, text: String) {
        self.1.borrow_mut().push(text);
    }

    fn list_files(&self, path: &str) -> FileListing {
        let files = self.0.0.keys().filter_map(|name| {
            below(&format!("/srv/shop/{name}"), path).map(|rest| (rest.to_owned(), false))
        });
        let files = Vec::from_iter(files);
        if files.is_empty() { FileListing::Missing } else { FileListing::Files(files) }
    }
}

fn warnings(text: &str, files: &[(&str, &str)]) -> Vec<String> {
    let here = Here(files.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect());
    let found = Rc::new(RefCell::new(Vec::new()));
    let given = vec![ComposeFile { name: "c.yaml".to_owned(), text: text.to_owned() }];
    read(given, Box::new(Recorder(here, found.clone())), &ComposeOptions::default()).unwrap();
    found.take()
}

#[test]
fn an_unset_variable_in_a_file_of_variables_is_named_once() {
    let variables = "NAME=Xk3${tr0ng9}\nAGAIN=$tr0ng9\nQUOTED='a$b'\nSET=$TAG$NAME${NONE:-x}\n";
    let warning = ".env: variable tr0ng9 is not set; an empty text is used";
    assert_eq!(warnings(&with_keys(""), &[(".env", variables)]), [warning]);
    let files = [("db/c.yaml", "services: { db: { image: x } }"), ("db/.env", variables)];
    assert_eq!(warnings("include: [db/c.yaml]", &files), [format!("db/{warning}")]);
}

#[test]
fn a_secret_outside_of_a_template_or_not_encoded_in_a_url_is_named() {
    let of = |value: &str| {
        warnings(&with_keys(&format!("x-orch: {{ environment: {{ U: {value} }} }}")), &[]).concat()
    };
    assert!(of("'a${{ secret.pw }}'").contains("{ template:"));
    assert!(of("{ template: 'db://a:${{ secret.pw }}@db' }").contains("urlencode(secret.pw)"));
    assert_eq!(of("{ template: 'db://a:${{ urlencode(secret.pw) }}@db/${{ secret.b }}' }"), "");
}

#[test]
fn the_rest_of_a_password_is_not_named_as_a_variable() {
    let variables = "DB_PASSWORD=Zq61$tail\nURL=db://u:Zq61$tail@db\n";
    let found = warnings(&with_keys("environment: { PW: Zq61$tail }"), &[(".env", variables)]);
    assert!(found.len() == 3 && !found.concat().contains("tail"), "{found:?}");
    assert!(
        found[0].starts_with(".env: DB_PASSWORD refers to") && found[0].contains("single quotes")
    );
    let found = warnings(&with_keys("environment: { PW: $DB_PASSWORD }"), &[]);
    assert_eq!(found, ["variable DB_PASSWORD is not set; an empty text is used"]);
}

#[test]
fn a_sent_file_that_may_have_secrets_is_named() {
    let files = [
        (".env", "A=1"),
        ("pw.txt", "hush"),
        ("app/.env.production", "A=2"),
        ("app/.env.example", "A="),
        ("app/index", "3"),
    ];
    for (mount, file) in [
        ("./.env:/e:ro", ".env"),
        ("./.env:/e", ".env"),
        ("./pw.txt:/c:ro", "pw.txt"),
        ("./app:/app:ro", "app/.env.production"),
    ] {
        let top = "x-orch: { files: send }\nsecrets: { pw: { file: ./pw.txt } }";
        let found = warnings(&(with_keys(&format!("volumes: ['{mount}']")) + top), &files);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains(&format!(": {file} is stored unencrypted")), "{found:?}");
    }
}
