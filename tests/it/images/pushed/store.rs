//! What a server accepts, keeps and removes, and what a node gets from it.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::archive::{Image, Layout, digest, gzip};
use super::wait_for_files;
use crate::engine::Engine;
use crate::support::docker::{IMAGE, docker_at, make_image, read, static_busybox};
use crate::support::shell::Shell;
use crate::support::{Cluster, LONG, Output, Reply, SmallDisk, wait_until};

const WEB: &str = "{ job: web, replicas: 1, image: 'web:1', pull_policy: never, \
                   network_mode: none, update: { min_healthy: 0s } }";
/// What an agent says of an image that it lacks and may not pull.
const ABSENT: &str = "is not on this node";

/// The bytes that the agent has sent to its engine.
static SENT_TO_ENGINE: AtomicUsize = AtomicUsize::new(0);

fn relay(mut agent: UnixStream, socket: &Path) -> std::io::Result<()> {
    let mut engine = UnixStream::connect(socket)?;
    let mut from = engine.try_clone()?;
    let mut to = agent.try_clone()?;
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = agent.read(&mut buffer) {
        SENT_TO_ENGINE.fetch_add(length, Ordering::Relaxed);
        engine.write_all(&buffer[..length])?;
    }
    engine.shutdown(Shutdown::Write)
}

/// One server and one node. The job `web` is in `default`; images that never run are in `lab`.
struct Site {
    disk: SmallDisk,
    shell: Shell,
    cluster: Cluster,
    engine: Engine,
}

impl Site {
    fn start() -> Self {
        let engine = Engine::start();
        let mut cluster = Cluster::secure(1);
        let disk = SmallDisk::mount(&cluster.member("s1").data_dir.join("pushed-images"), "3g");
        let relayed = cluster.path().join("engine");
        let listener = UnixListener::bind(&relayed).unwrap();
        let socket = engine.socket();
        std::thread::spawn(move || {
            for agent in listener.incoming().flatten() {
                let socket = socket.clone();
                std::thread::spawn(move || relay(agent, &socket));
            }
        });
        cluster.agent("n1", &["--docker-socket", relayed.to_str().unwrap()]);
        let shell = Shell::admin(&cluster);
        shell.run("orch project create lab").ok();
        shell.write("web.yaml", WEB);
        Self { disk, shell, cluster, engine }
    }

    /// Writes an archive, and returns the command that pushes it.
    fn push_command(&self, arguments: &str, image: &Image, layout: Layout) -> String {
        let file = self.cluster.path().join("image.tar");
        std::fs::write(&file, image.archive(layout)).unwrap();
        format!("orch image push {arguments} --file {}", file.display())
    }

    fn push(&self, arguments: &str, image: &Image, layout: Layout) -> Output {
        self.shell.run(&self.push_command(arguments, image, layout))
    }

    /// The last request of a push to `lab`.
    fn set_name(&self, name: &str, image: &Image) -> Reply {
        let body = json!({ "name": name, "configs": [image.config.to_string()] });
        self.cluster.api().json("POST", "/v1/images?project=lab", &body)
    }

    fn lacks_in_lab(&self, layer: &[u8]) -> bool {
        let body = json!({ "digests": [digest(layer)] });
        self.cluster.api().json("POST", "/v1/images/missing?project=lab", &body).ok().value()
            == body
    }

    fn images(&self, project: &str) -> Vec<Value> {
        self.cluster.api().list(&format!("/v1/images?project={project}")).unwrap()
    }

    /// The server's files of a project.
    fn files(&self, project: &str) -> BTreeSet<PathBuf> {
        let directory = self.cluster.member("s1").data_dir.join("pushed-images").join(project);
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect()
    }

    #[track_caller]
    fn wait_for_removal(&self, project: &str, layer: &[u8]) {
        let digits = digest(layer).replace("sha256:", "");
        wait_until("the sweep", LONG, || {
            let files = format!("{:?}", self.files(project));
            if files.contains(&digits) { Err(files) } else { Ok(()) }
        });
    }

    #[track_caller]
    fn wait_for_alert(&self, should_fire: bool) {
        wait_until(&format!("ImageLost to fire: {should_fire}"), LONG, || {
            let rows = self.cluster.api().list("/v1/alerts?name=ImageLost")?;
            let fires = rows.iter().any(|row| row["state"] == "firing");
            if fires == should_fire { Ok(()) } else { Err(format!("{rows:?}")) }
        });
    }
}

#[track_caller]
fn assert_fails(output: Output, text: &str) {
    assert_ne!(output.code, 0, "{output}");
    output.says(&[text]);
}

fn small_image(word: &str) -> Image {
    Image::of(&[("code", word.as_bytes())])
}

#[test]
fn images_are_verified_limited_separated_and_repaired() {
    let busybox = std::fs::read(static_busybox().unwrap()).unwrap();
    let [one, two] = ["one", "two"]
        .map(|word| Image::of(&[("bin/busybox", busybox.as_slice()), ("code", word.as_bytes())]));
    let site = Site::start();
    only_missing_layers_are_sent(&site, &one, &two);
    another_project_gets_nothing(&site, &two);
    each_layout_gives_the_same_image(&site);
    bad_archives_change_nothing(&site, &two);
    a_push_needs_permission_quota_and_disk(&site);
    a_sweep_breaks_no_push(&site);
    a_push_repairs_a_loss(&site, &one, &two);
    a_rollback_works_on_an_empty_node(&site);
    only_unneeded_images_are_removed(&site, &one);
}

fn only_missing_layers_are_sent(site: &Site, one: &Image, two: &Image) {
    let shell = &site.shell;
    site.push("web:1", one, Layout::Legacy).ok().says(&["sent 2 of 2 layers"]);
    shell.run("orch run web.yaml --timeout 100s").ok().says(&["web version 1 is up"]);
    wait_for_files(shell, "web", "/code", "one");
    let whole = SENT_TO_ENGINE.swap(0, Ordering::Relaxed);

    site.push("web:1", two, Layout::Gzip).ok().says(&["sent 1 of 2 layers"]);
    let [old, new] = [one, two].map(|image| image.digest()[7..19].to_owned());
    shell.run("orch plan web.yaml").ok().says(&["version 1 to 2", old.as_str(), new.as_str()]);
    shell.run("orch run web.yaml --timeout 100s").ok().says(&["web version 2 is up"]);
    wait_for_files(shell, "web", "/code", "two");
    let change = SENT_TO_ENGINE.load(Ordering::Relaxed);
    assert!(change < whole / 4, "the engine got {whole} bytes, and then {change}");
    shell.run("orch status web").ok().says(&["pushed", new.as_str()]);

    site.push("web:1", two, Layout::Legacy).ok().says(&["sent 0 of 2 layers"]);
    shell.run("orch run web.yaml").ok().says(&["web version 2 is up"]);
}

fn another_project_gets_nothing(site: &Site, image: &Image) {
    let shell = &site.shell;
    let developer = shell.token("lab --role developer --project lab");
    assert!(site.lacks_in_lab(&image.layers[0]));
    assert_eq!(site.set_name("web:1", image).status, 409);
    let listed = shell.run(&format!("{developer} orch image ls")).ok();
    assert!(!listed.stdout.contains("web"), "{listed}");
    assert_fails(shell.run(&format!("{developer} orch image ls -p default")), "read:images");

    let socket = site.engine.socket();
    let loaded = docker_at(Some(&socket), &["images", "--format", "{{.Repository}}:{{.Tag}}"]);
    let tag = loaded.unwrap().lines().next().unwrap().to_owned();
    make_image(Some(&socket)).unwrap();
    let [id, shared] = [tag.as_str(), IMAGE].map(|name| {
        let image = read(Some(&socket), &format!("/images/{name}/json")).unwrap();
        image["Id"].as_str().unwrap().to_owned()
    });
    let job = |name: &str, image: &str| {
        format!(
            "---\n{{ job: {name}, project: lab, image: '{image}', pull_policy: never, \
             network_mode: none, command: [/bin/busybox, 'true'] }}\n"
        )
    };
    let names = [("name", "web:1"), ("tag", &tag[..]), ("id", &id[..]), ("prefix", &id[7..19])];
    shell.write("foreign.yaml", &names.map(|(name, image)| job(name, image)).concat());
    shell.run(&format!("{developer} orch run --detach foreign.yaml")).ok();
    // An ID does start an image that was not pushed.
    shell.write("shared.yaml", &job("shared", &shared[7..19]));
    shell.run(&format!("{developer} orch run shared.yaml --timeout 100s")).ok();
    for (name, _) in names {
        wait_until(&format!("job {name} to find no image"), LONG, || {
            let rows = site.cluster.allocations(&format!("lab/{name}"))?;
            assert!(rows.iter().all(|row| row["state"] != "complete"), "{rows:?}");
            let rows = format!("{rows:?}");
            if rows.contains(ABSENT) { Ok(()) } else { Err(rows) }
        });
    }
    shell.run("orch stop --all --purge --wait -p lab").ok();
}

fn each_layout_gives_the_same_image(site: &Site) {
    for layout in [Layout::Legacy, Layout::Gzip, Layout::Zstd] {
        let image = small_image(&format!("{layout:?}"));
        let pushed = site.push("layout -p lab -o json", &image, layout).ok();
        let pushed = pushed.says(&["sent 1 of 1 layer"]).json();
        let digests: Vec<_> = pushed["digests"].as_object().unwrap().values().collect();
        assert_eq!(json!(digests), json!([image.digest()]), "{layout:?}");
    }

    // Engines would load it, and fail at its start.
    let mut foreign = small_image("foreign");
    foreign.config["architecture"] = json!("s390x");
    site.push("web:1 -p lab", &foreign, Layout::Gzip).ok().says(&["can't run this image"]);
    site.shell.run("orch plan web.yaml -p lab").says(&["pushed for linux/s390x"]);
}

fn bad_archives_change_nothing(site: &Site, loaded: &Image) {
    let before = site.images("lab");
    let empty = site.push("bad -p lab", &small_image("bad"), Layout::WithoutBlobs);
    assert_fails(empty, "has no image with its config");

    // With this config, the node's engine would run the layers that it has of the other project.
    let mut wrong = Image::of(&[("a", b"a".as_slice()), ("b", b"b".as_slice())]);
    wrong.config = loaded.config.clone();
    assert_fails(site.push("bad -p lab", &wrong, Layout::Gzip), "digest mismatch");
    assert!(loaded.layers.iter().all(|layer| site.lacks_in_lab(layer)));
    assert_eq!(site.images("lab"), before);
}

fn a_push_needs_permission_quota_and_disk(site: &Site) {
    let shell = &site.shell;
    let large = Image::of(&[("large", vec![0; 4 << 20].as_slice())]);
    let push = site.push_command("large -p lab", &large, Layout::Gzip);
    let operator = shell.token("operator --role operator --project lab");
    assert_fails(shell.run(&format!("{operator} {push}")), "write:images");
    assert_fails(shell.run(&format!("{operator} orch image rm layout -p lab")), "write:images");

    let before = site.files("lab");
    shell.run("orch project set lab --max images=1Mi").ok();
    assert_fails(shell.run(&push), "quota of images");
    shell.run("orch project set lab --max images=5Mi").ok();
    // The layer would fit on the disk, but not beside the reserve of 2 GiB.
    site.disk.resize("2051m");
    assert_fails(shell.run(&push), "stay free for the log");
    assert_eq!(site.files("lab"), before);

    // The quota has room for one such layer, so the failed uploads no longer count.
    site.disk.resize("3g");
    let other = Image::of(&[("other", vec![0; 4 << 20].as_slice())]);
    let push = site.push_command("large -p lab", &other, Layout::Gzip);
    let developer = shell.token("pusher --role developer --project lab");
    shell.run(&format!("{developer} {push}")).ok();
}

fn a_sweep_breaks_no_push(site: &Site) {
    let [old, new] = ["old", "new"].map(small_image);
    site.push("old -p lab", &old, Layout::Gzip).ok();
    // One push relies on the layer of `old`, and another has uploaded its own.
    assert!(!site.lacks_in_lab(&old.layers[0]));
    let path = format!("/v1/images/blobs/{}?project=lab", digest(&new.layers[0]));
    let headers = [("content-type", "application/gzip")];
    site.cluster.api().send("PUT", &path, &headers, gzip(&new.layers[0])).unwrap().ok();
    site.shell.run("orch image rm old -p lab").ok();
    assert_eq!(site.set_name("late", &old).status, 409);
    site.wait_for_removal("lab", &old.layers[0]);
    site.set_name("new", &new).ok();
    site.push("late -p lab", &old, Layout::Gzip).ok().says(&["sent 1 of 1 layer"]);
    let rows = site.images("lab");
    assert!(rows.iter().all(|row| row["copies"] == 1), "{rows:?}");
}

fn a_push_repairs_a_loss(site: &Site, one: &Image, two: &Image) {
    let shell = &site.shell;
    shell.run("orch snapshot save cluster.snap").ok();
    for file in site.files("default") {
        std::fs::remove_file(file).unwrap();
    }
    site.wait_for_alert(true);
    shell.run("orch status web").says(&["web:1", "is on no server"]);
    wait_for_files(shell, "web", "/code", "two");
    let [old, new] = [one, two].map(|image| format!("web:1 ({})", &image.digest()[7..19]));
    let refusal = format!("{old} is on no server; push it again, exactly that build");
    assert_fails(shell.run("orch rollback web --to 1"), &refusal);
    shell.run("orch image ls").ok().says(&[old.as_str(), new.as_str(), "--file ARCHIVE"]);
    // One of its steps may push the image.
    shell.write("flow.yaml", "{ job: flow, steps: { one: { image: 'web:1', command: ls } } }");
    shell.run("orch plan flow.yaml").ok().says(&[format!("flow: image {new} is on no").as_str()]);
    let restored = shell.run("orch snapshot restore cluster.snap --yes").ok();
    assert!(!restored.to_string().contains("lab/late"), "{restored}");
    restored.says(&[format!("default/{old}").as_str()]);

    let lost = format!("{new}, which is still on no server");
    let pushed = site.push("web:1", one, Layout::Legacy).ok();
    pushed.says(&["sent 2 of 2 layers", "web:1 moves back", lost.as_str()]);
    site.push("web:1", two, Layout::Legacy).ok().says(&["sent 1 of 2 layers"]);
    site.wait_for_alert(false);
}

/// The agent still has its record of the layers that it has loaded.
fn a_rollback_works_on_an_empty_node(site: &Site) {
    let shell = &site.shell;
    shell.run("orch scale web=0 --wait").ok();
    shell.wait(&format!(
        "export DOCKER_HOST=unix://{}; docker system prune -af; ! docker images -qa | grep .",
        site.engine.socket().display()
    ));
    shell.run("orch rollback web --to 1; orch scale web=1").ok();
    wait_for_files(shell, "web", "/code", "one");
}

fn only_unneeded_images_are_removed(site: &Site, image: &Image) {
    let shell = &site.shell;
    let rows = shell.run("orch image ls -p default -o json").ok().json();
    let row = rows.as_array().unwrap().iter().find(|row| row["digest"] == image.digest()).unwrap();
    assert_eq!(json!([row["jobs"], row["is_current"]]), json!([["web"], false]));
    assert_fails(shell.run("orch image rm web:1 --force"), "in use by job");
    shell.run("orch stop web --wait").ok();
    assert_fails(shell.run("orch image rm web:1"), "--force");
    shell.run("orch image rm web:1 --force").ok();
    // The restore before it does not make the server hold these files.
    site.wait_for_removal("default", &image.layers[0]);
    assert_fails(shell.run("orch start web"), "was removed; push it again");
    shell.run("orch image rm web:1").ok();
    assert_eq!(site.images("default"), Vec::<Value>::new());
    assert_fails(shell.run("orch image rm web:1"), "no image web:1 in project default");
    let pushed = site.push("typo -p lba", &small_image("typo"), Layout::Gzip).ok();
    pushed.says(&["there is no project lba", "pushed typo:latest to project lba"]);
}
