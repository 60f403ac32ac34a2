//! `--only` and `--build`.

use super::*;

#[test]
fn named_services_come_with_what_they_need_and_are_the_same_jobs() {
    let text = "services:\n  my_app: { image: x, depends_on: [setup], links: ['db:d'] }\n  db: { image: x }\n  \
                setup: { image: x }\n  tool: { image: x, profiles: [p] }\n  \
                web: { image: x, depends_on: { setup: { condition: service_completed_successfully } } }\n";
    let only = |name: &str| {
        read_chosen(
            &["c"],
            &[("c", text)],
            &ComposeOptions { only: vec![name.to_owned()], ..ComposeOptions::default() },
        )
    };
    let found = only("my-app").unwrap();
    assert_eq!((&found.jobs[..], found.names.len()), (&good(text).jobs[..3], 5));
    assert_eq!(only("tool").unwrap().jobs.len(), 1);
    assert!(only("wbe").unwrap_err().problems[0].message.contains("no service \"wbe\""));
}

#[test]
fn a_build_is_merged_and_begins_at_the_directory_of_its_file() {
    let files = [
        (
            "c",
            "include: [i/c]\nservices:\n  a: { extends: { file: base/c, service: a }, \
               build: { dockerfile: D, args: [TAG, NONE, A=b], no_cache: 'True' } }\n  \
               g: { image: g, build: { context: 'https://git.example/g.git#v1', dockerfile: d/D } }",
        ),
        ("base/c", "services: { a: { build: . } }"),
        ("i/c", "services: { i: { build: { target: t } } }"),
        ("ssh", "services: { a: { build: { ssh: [default] } } }"),
    ];
    let choice = ComposeOptions { build: true, ..ComposeOptions::default() };
    let builds = read_chosen(&["c"], &files, &choice).unwrap().builds;
    let line =
        |build: &Build| format!("{} {} {}", build.tags[0], build.options.join(" "), build.context);
    let expected = [
        "shop-a --no-cache --build-arg=TAG=7 --build-arg=A=b --file=/srv/shop/base/D /srv/shop/base",
        "g --file=d/D https://git.example/g.git#v1",
        "shop-i --target=t /srv/shop/i",
    ];
    assert_eq!(builds.iter().map(line).collect::<Vec<_>>(), expected);
    let refused = read_chosen(&["ssh"], &files, &choice).unwrap_err();
    assert_eq!(refused.problems[0].field, "services.a.build.ssh");
    assert_eq!(read_files(&["ssh"], &files).unwrap().unbuilt, ["shop-a"]);
}
