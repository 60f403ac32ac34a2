//! Warnings about values that don't become what their author means.

use std::cell::RefCell;
use std::rc::Rc;

use super::*;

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
    let variables = "PW=Xk3$tr0ng9\nAGAIN=$tr0ng9\nQUOTED='a$b'\nSET=$TAG$PW${NONE:-x}\n";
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
