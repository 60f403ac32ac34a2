//! What a run costs: its requests to S3, and the figures of `orch bench backup`.

use super::BackupSite;
use super::bucket::{BucketDialect, TestBucket};
use crate::support::orch;

#[test]
fn requests_do_not_grow_with_snapshots_and_the_cache_hides_no_damage() {
    let mut site = BackupSite::start();
    let bucket = TestBucket::start(site.cluster.path().join("targets"));
    site.prelude += "export AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b
        save() { for i in $(seq $1); do date +%N > $V/data/f; orch backup run b; done; }\n";
    // The second run fills the caches with what an expiry reads.
    site.run(&format!(
        "date +%N > $V/data/f; orch backup put b --to s3:http://{}/bucket/b --password-file pw \
         --every 3650d --live --keep 0s --keep-last 1; save 1",
        bucket.address
    ))
    .ok();
    let reads_of_a_run = |kept: usize| {
        let before = bucket.reads();
        site.run("save 1").ok();
        let reads = bucket.reads() - before;
        assert_eq!(site.snapshots().len(), kept);
        reads
    };
    let few = reads_of_a_run(1);
    // The last of these runs follows the first expiry, which merges the index files.
    site.run("orch backup put b --keep-last 3; save 4").ok();
    let many = reads_of_a_run(3);
    // Without the cache, each further snapshot and its trees are read several times.
    assert!(many <= few + 4, "{few} reads with 1 snapshot, {many} with 3");

    // The oldest snapshot would expire, and the data of the omitted one with it.
    let omitted = site.snapshots().remove(0);
    let number = u32::from_str_radix(&omitted[..8], 16).unwrap();
    bucket.set_dialect(BucketDialect::OmitsSnapshot(number));
    site.run("save 1").code(1).says(&["listing omits snapshot"]);
    bucket.set_dialect(BucketDialect::OmitsIndex);
    site.run("save 1").code(1).says(&["listing omits index file"]);
    bucket.set_dialect(BucketDialect::Amazon);

    site.run("stat -c %a $V/../backup-cache | grep -x 700").ok();
    site.run("for index in $R/index/*; do echo damage | dd of=$index conv=notrunc; done").ok();
    site.run("orch backup run b").code(1).says(&["A damaged repository"]);

    let cache = site.cluster.member("s1").data_dir.join("backup-cache");
    site.run(&format!("ls {0} | grep .; orch backup rm b -y; rmdir {0}", cache.display())).ok();
}

#[test]
fn the_benchmark_measures_orch_and_restic() {
    let line = "bench backup --size 1M --files 3 --live -o json";
    let rows = orch(&line.split(' ').collect::<Vec<_>>()).ok().json();
    let rows = rows.as_array().unwrap();
    assert_eq!(rows.len(), 12);
    assert!(rows.iter().all(|row| row["value"].as_f64() > Some(0.0)), "{rows:?}");
}
