//! Secrets of containers, from job files and from Compose files.

use super::{printed, service};
use crate::support::Cluster;
use crate::support::docker::require_image;

#[test]
fn a_container_has_them_in_memory_and_can_not_change_them() {
    let image = require_image();
    let cluster = Cluster::single("docker");
    cluster.put_secret(&["pw"], "hush-1").ok();
    let script = "tell() { echo $1 $(wc -c < /run/secrets/pw) $(wc -c < /etc/key) ${#PW}; }; \
                  trap \"tell again\" USR1; echo $(stat -c \"%a %u\" /etc/key) \
                  $(stat -f -c %T /run/secrets/pw); echo x > /etc/key || tell start; \
                  while :; do sleep 0.2; done";
    let more = format!(
        "image: {image}\nread_only: true\nenvironment: {{ PW: {{ secret: pw, on_change: none }} }}\n\
         secrets:\n  - {{ source: pw, on_change: SIGUSR1 }}\n  \
         - {{ source: pw, target: /etc/key, mode: '0600', uid: 7, on_change: none }}"
    );
    cluster.run(&service("web", script, &more));
    printed(&cluster, "web", "600 7 tmpfs", 1);
    printed(&cluster, "web", "start 6 6 6", 1);
    cluster.put_secret(&["pw"], "hush-").ok();
    printed(&cluster, "web", "again 5 6 6", 1);
}

#[test]
fn the_secrets_of_a_compose_file_become_those_of_its_project() {
    let image = require_image();
    let cluster = Cluster::single("docker");
    let own = tempfile::tempdir().unwrap();
    let [file, value] = ["compose.yaml", "pw.txt"].map(|name| own.path().join(name));
    let text = format!(
        "name: shop\nservices:\n  web:\n    image: {image}\n    stop_signal: SIGKILL\n    \
         command: [sh, -c, 'cat /run/secrets/* | wc -c; sleep 1000']\n    secrets: [db_pw, api]\n\
         secrets: {{ db_pw: {{ file: ./pw.txt }}, api: {{ external: true, name: api.key }} }}\n"
    );
    std::fs::write(&file, text).unwrap();
    std::fs::write(&value, "hush-1").unwrap();
    let run = || cluster.orch(&["run", &file.display().to_string()]);
    run().code(4).says(&["orch secret put api.key FILE --project shop"]);
    cluster.put_secret(&["api.key", "-p", "shop"], "hush-22").ok();
    run().ok();
    printed(&cluster, "shop/web", "13", 1);
    std::fs::write(&value, "hush-333").unwrap();
    run().ok().says(&["changes: secret shop/db_pw", "web version 2 is up"]);
    printed(&cluster, "shop/web", "15", 1);
}
