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
        ("sbom", "services: { a: { build: { sbom: true } } }"),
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
    let refused = read_chosen(&["sbom"], &files, &choice).unwrap_err();
    assert_eq!(refused.problems[0].field, "services.a.build.sbom");
    assert!(refused.problems[0].message.contains("orch image push"), "{:?}", refused.problems);
    assert_eq!(read_files(&["sbom"], &files).unwrap().unbuilt[0].name, "shop-a");
}

#[test]
fn a_build_gets_its_secrets_and_contexts_and_no_job_does() {
    let text = "services:
  app:
    build:
      secrets: [npm, { source: tag, target: version }]
      ssh: [default, deploy=keys/id]
      additional_contexts: [docs=../docs, base=service:base, tool=docker-image://tool:1]
      cache_to: ['type=local,dest=/cache']
  base: { build: base, profiles: [never] }
secrets: { npm: { file: 'a,b' }, tag: { environment: TAG } }
";
    let choice = ComposeOptions { build: true, ..ComposeOptions::default() };
    let found = read_chosen(&["c"], &[("c", text)], &choice).unwrap();
    let [base, app] = found.builds.as_slice() else { panic!("{:?}", found.builds) };
    assert_eq!((base.service.as_str(), app.service_contexts["base"].as_str()), ("base", "base"));
    let expected = [
        "--cache-to=type=local,dest=/cache",
        "--build-context=docs=/srv/docs",
        "--build-context=tool=docker-image://tool:1",
        "--ssh=default",
        "--ssh=deploy=/srv/shop/keys/id",
        "--secret=id=npm,\"src=/srv/shop/a,b\"",
        "--secret=id=version,env=TAG",
    ];
    assert_eq!(app.options, expected);
    assert_eq!(app.variables["TAG"].0, b"7");
    assert!(found.secrets.is_empty());

    let circle = text.replace("build: base,", "build: { additional_contexts: [a=service:app] },");
    let refused = read_chosen(&["c"], &[("c", &circle)], &choice).unwrap_err();
    assert!(refused.problems[0].message.contains("whose build needs this one"));
}

#[test]
fn without_the_flag_only_images_that_the_cluster_lacks_are_built() {
    let text = "services: { new: { build: . }, pushed: { build: . }, used: { build: . }, \
                named: { build: ., image: team/app } }";
    let built = |can_push| {
        let cluster = Some(ClusterFacts {
            can_push,
            pushed: vec!["shop-pushed:latest".to_owned()],
            images_in_use: [("used".to_owned(), vec!["shop-used".to_owned()])].into(),
            ..ClusterFacts::default()
        });
        let choice = ComposeOptions { cluster, ..ComposeOptions::default() };
        let found = read_chosen(&["c"], &[("c", text)], &choice).unwrap();
        assert_eq!(found.builds.len() + found.unbuilt.len(), 4);
        Vec::from_iter(found.builds.into_iter().map(|build| build.service))
    };
    assert_eq!(built(true), ["new"]);
    assert!(built(false).is_empty());
}
