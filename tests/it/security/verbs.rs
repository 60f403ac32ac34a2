//! The verbs that all nouns share, and the project of commands that name none.

use super::commands::from_afar;
use crate::support::Cluster;
use crate::support::git_server::GitServer;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn create_refuses_what_exists_and_put_does_not() {
    let cluster = Cluster::secure(1);
    let git = GitServer::start();
    git.commit("Begin", &[("README", "")]);
    let orch = |line: &str| cluster.orch(&words(line));
    let file = |text| cluster.job_file(text);
    let job = file("job: one\nimage: x:1\nreplicas: 0\n");
    let rules = file("groups: [{ name: g, rules: [{ alert: A, expr: up == 0 }] }]");
    let policy = file("policy: one\nrules: [{ privileged: false }]\n");
    let ca = cluster.login("s1").unwrap().0.display().to_string();
    for (noun, name, rest) in [
        ("job", "one", format!("-d -f {job}")),
        ("secret", "one", format!("one {job}")),
        ("var", "one", "one 1".into()),
        ("role", "one", "one read:job".into()),
        ("issuer", "one", format!("one --client-ca {ca}")),
        ("policy", "one", policy),
        ("alert", "one", format!("{rules} --name one")),
        ("alert receiver", "one", "one --webhook https://hooks.invalid/a".into()),
        ("pool", "one", "one --class a --max 1 --webhook https://hooks.invalid/a".into()),
        ("source", "one", format!("one --git {}", git.url)),
        ("zk", "/one", "/one 1".into()),
        ("project", "one", "one".into()),
    ] {
        let create = || orch(&format!("{noun} create {rest}"));
        let mut all = std::thread::scope(|scope| {
            [(); 4].map(|()| scope.spawn(create)).map(|one| one.join().unwrap())
        });
        all.sort_by_key(|output| output.code);
        let [first, others @ ..] = all;
        first.ok();
        for other in others {
            // The loser of a race for a variable is refused as with `--if-index 0`.
            let said = other.code(4).stderr;
            assert!(said.contains("exists") || said.contains("not at 0"), "{noun}: {said}");
        }
        orch(&format!("{noun} put {rest}")).ok();
        orch(&format!("{noun} list")).ok();
        orch(&format!("{noun} delete {name}")).ok();
    }
    orch("project put two").ok();
    orch("topic put t --keep 1h").ok();
    orch("topic put t --keep 2h").ok();
    orch("topic create t --keep 1h").code(4);
    let id = orch("alert silence create NodeLost --for 1h -o json").ok().json()["id"].clone();
    orch("alert silence list").ok().says(&["NodeLost"]);
    orch(&format!("alert silence rm {id}")).ok();
    assert!(!orch("volume create v").code(2).stderr.contains("restore"));
    orch("apply -f a.yaml").code(2).says(&["'run'"]);

    let workflow = |name| format!("job: {name}\nsteps: {{ a: {{ run: 'true' }} }}\n");
    cluster.submit(&workflow("nightly")).ok();
    orch("runs ls").ok().says(&["nightly"]);
    orch("start nightly").code(4).says(&["orch runs start nightly"]);
    cluster.submit(&workflow("ls")).ok();
    assert!(!orch("runs ls").ok().stdout.contains("nightly"));
    orch("runs ls nightly").ok().says(&["nightly"]);
}

#[test]
fn a_token_of_one_project_needs_no_flag() {
    let cluster = Cluster::secure(1);
    let admin = |line: &str| cluster.orch(&words(line));
    admin("project create shop").ok();
    let token = admin("token create anna --role developer -p shop").ok().stdout;
    let anna = |line: &str| from_afar(&cluster, token.trim(), &words(line));
    let web = cluster.job_file("job: web\nimage: x:1\nreplicas: 1\n");
    anna(&format!("run -d -f {web}")).ok();
    anna(&format!("secret put pw {web}")).ok().says(&["shop/pw"]);
    assert_eq!(anna("start web -d -o json").ok().json()["changed"], false);
    anna("stop web").ok();
    assert_eq!(anna("start web -d -o json").ok().json()["changed"], true);
    let refused = anna("port-forward web :80").code(4);
    assert_eq!(refused.says(&["NAME --project shop --allow exec:job --role developer"]).stdout, "");

    let compose =
        cluster.job_file("services: { db: { image: 'x:1', labels: { a: $UNSET_IN_TESTS } } }");
    // Its directory names another application, whose db must not replace that of shop.
    anna(&format!("run -d {compose}")).code(4).says(&["own project: --project shop"]);
    anna(&format!("run -d {compose} -p shop"))
        .ok()
        .says(&["warning: ", "variable UNSET_IN_TESTS is not set"]);
    for verb in ["status", "logs", "stop", "restart"] {
        admin(&format!("{verb} db")).code(3).says(&["in project default; did you mean shop/db?"]);
    }

    anna("stop --all --wait").ok();
    anna("jobs rm --all --wait").ok();
    anna("jobs").ok().says(&["no jobs"]);

    // What she can't read is not named.
    cluster.submit("job: own\nimage: x:1\nports: [80]\n").ok().says(&["add replicas: 1"]);
    assert!(!anna("status own").code(3).stderr.contains("default"));
    // With access to the default project, that stays the default.
    admin("project set default --member anna=viewer").ok();
    anna("status own").ok();
    anna("status own -p shop").code(3).says(&["did you mean default/own?"]);
}
