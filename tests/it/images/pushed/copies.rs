//! The copies of an image on three servers.

use std::fs;
use std::path::PathBuf;

use super::archive::{Image, Layout, digest};
use crate::support::{Cluster, LONG, wait_until};

#[test]
fn two_servers_have_an_intact_copy() {
    let mut cluster = Cluster::start(3);
    let archive = cluster.path().join("image.tar");
    // Each server receives one layer of the last image.
    let mut layers = Vec::new();
    for server in &cluster.servers() {
        layers.push(server.clone());
        let files = Vec::from_iter(layers.iter().map(|name| (name.as_str(), name.as_bytes())));
        fs::write(&archive, Image::of(&files).archive(Layout::Gzip)).unwrap();
        cluster.orch_at(server, &["image", "push", "all", "-f", archive.to_str().unwrap()]).ok();
    }
    let mut whole = cluster.servers();
    whole.retain(|server| {
        let files = fs::read_dir(cluster.member(server).data_dir.join("pushed-images/default"));
        // Three layers and three configs, each with its checksum.
        files.is_ok_and(|files| files.count() == 12)
    });
    assert_eq!(whole.len(), 2, "{whole:?}");

    let image = Image::of(&[("code", b"one".as_slice())]);
    fs::write(&archive, image.archive(Layout::Gzip)).unwrap();
    let push = ["image", "push", "web:1", "--file", archive.to_str().unwrap()];
    cluster.orch(&push).ok().says(&["sent 1 of 1 layer"]);

    let layer = digest(&image.layers[0]).replace("sha256:", "");
    let path = |cluster: &Cluster, server: &str| -> PathBuf {
        cluster.member(server).data_dir.join(format!("pushed-images/default/{layer}.gz"))
    };
    let intact = cluster.servers().iter().find_map(|server| fs::read(path(&cluster, server)).ok());
    let intact = intact.unwrap();
    let holders = |cluster: &Cluster| {
        let mut servers = cluster.servers();
        servers.retain(|server| fs::read(path(cluster, server)).is_ok_and(|bytes| bytes == intact));
        servers
    };

    let mut corrupt = intact.clone();
    corrupt[20] ^= 1;
    let copies = holders(&cluster).len();
    for count in [1, 3] {
        wait_until("the repair of a third copy", LONG, || {
            let found = holders(&cluster);
            if found.len() >= copies { Ok(()) } else { Err(format!("{found:?}")) }
        });
        for server in holders(&cluster).iter().take(count) {
            fs::write(path(&cluster, server), &corrupt).unwrap();
        }
        let sent = if count == 1 { "sent 0 of 1 layer" } else { "sent 1 of 1 layer" };
        cluster.orch(&push).ok().says(&[sent]);
        assert!(holders(&cluster).len() >= 2);
    }

    let leaving = holders(&cluster).remove(0);
    let mut staying = cluster.servers();
    staying.retain(|server| *server != leaving);
    cluster.stop(&leaving);
    for server in &staying {
        let _ = fs::remove_file(path(&cluster, server));
    }
    let refused = cluster.orch_at(&staying[0], &["server", "remove", &leaving]);
    assert_ne!(refused.code, 0, "{refused}");
    refused.says(&["may have 1 pushed image", "--force"]);
    cluster.start_member(&leaving);
    cluster.wait_for_voters(3);
    cluster.remove_server(&staying[0], &leaving);
    let found = holders(&cluster);
    assert!(staying.iter().all(|server| found.contains(server)), "{found:?}");
}
