//! Feeds every reader of outside bytes with valid inputs that were tampered with: a bounded
//! number of cases from one seed. The program in tests/fuzz feeds the same readers.

use std::path::Path;

use orch::jobfile::{Format, read};
use orch::model::time::Timestamp;
use orch::state::machine::codec::{BatchWriter, to_bytes};
use orch::state::snapshots::snapshot;
use orch::state::{Command, Request, Stamp, State};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

#[path = "../fuzz/readers/mod.rs"]
mod readers;

const SEED: u64 = 0x6f72_6368;
/// For each reader, unless `ORCH_FUZZ_CASES` has another number, as in the slow suite `fuzz`.
const CASES: usize = 1_000;

/// Runs `reader` on tampered copies of `inputs`; a panic names the case.
fn feed(inputs: &[Vec<u8>], reader: readers::Reader) {
    assert!(!inputs.is_empty());
    let mut random = StdRng::seed_from_u64(SEED);
    for input in inputs {
        reader(input);
    }
    let cases = std::env::var("ORCH_FUZZ_CASES").map_or(CASES, |cases| cases.parse().unwrap());
    for case in 0..cases {
        let mut bytes = inputs[random.random_range(0..inputs.len())].clone();
        for _ in 0..random.random_range(1..6) {
            tamper(&mut bytes, inputs, &mut random);
        }
        if std::panic::catch_unwind(|| reader(&bytes)).is_err() {
            panic!("case {case} of seed {SEED:#x}: {:?}", String::from_utf8_lossy(&bytes));
        }
    }
}

fn tamper(bytes: &mut Vec<u8>, inputs: &[Vec<u8>], random: &mut StdRng) {
    if bytes.is_empty() {
        bytes.push(random.random());
        return;
    }
    let at = random.random_range(0..bytes.len());
    let some = random.random_range(0..32.min(bytes.len() - at) + 1);
    match random.random_range(0..7) {
        0 => bytes[at] ^= 1 << random.random_range(0..8),
        1 => bytes[at] = random.random(),
        2 => bytes.truncate(at),
        3 => drop(bytes.drain(at..at + some)),
        // A piece twice.
        4 => {
            let piece = bytes[at..at + some].to_vec();
            bytes.splice(at..at, piece);
        }
        // A length or a number at its edge.
        5 => {
            let edge = [0x00, 0x7f, 0x80, 0xff][random.random_range(0..4)];
            bytes[at..at + some.min(4)].fill(edge);
        }
        // A piece of another input.
        _ => {
            let other = &inputs[random.random_range(0..inputs.len())];
            let from = random.random_range(0..other.len());
            let to = (from + some).min(other.len());
            bytes.splice(at..at, other[from..to].iter().copied());
        }
    }
}

fn example_files() -> Vec<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("config/examples");
    let mut files: Vec<_> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.is_file());
    files.sort();
    files.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

fn example_commands() -> Vec<Request> {
    let mut commands = vec![Command::FoundCluster { cluster_id: 7 }];
    for file in example_files() {
        for spec in read(&file, Format::Yaml).unwrap() {
            commands.push(Command::SubmitJob { spec: spec.into(), if_version: None });
        }
    }
    let path = "a/b".to_owned().try_into().unwrap();
    commands.push(Command::PutVariable {
        project: Default::default(),
        path,
        value: b"value".to_vec(),
        if_index: Some(0),
    });
    commands.into_iter().map(Request::from).collect()
}

#[test]
fn the_fuzzer_has_every_reader() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/readers");
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap();
        let is_listed = readers::ALL.iter().any(|(listed, _)| name == *listed);
        assert!(is_listed || name == "mod", "{} is not in readers::ALL", path.display());
    }
}

#[test]
fn job_files() {
    let json = r#"{"job": "a", "image": "b:1", "replicas": 2, "ports": {"http": 80}}"#;
    let toml = "job = \"a\"\nimage = \"b:1\"\n[resources]\ncpu = 0.5\n";
    let yaml = example_files();
    let mut inputs: Vec<Vec<u8>> =
        yaml.iter().map(|file| [&[0], file.as_bytes()].concat()).collect();
    inputs.push([&[1], json.as_bytes()].concat());
    inputs.push([&[2], toml.as_bytes()].concat());
    feed(&inputs, readers::job_file::feed);
}

#[test]
fn policies_and_quotas() {
    let yaml = "0policy: a\nproject: b\nrules:\n- { images: ['r.example/*', 'a/**:1'], message: m }\n\
                - host_paths: [/srv]\n- largest: { cpu: 2, memory: 1Gi }\n- capabilities: [CHOWN]\n\
                scanner: { url: 'https://s.example/', timeout: 5s, silent: allow }\n";
    let json = r#"1{"policy": "a", "rules": [{"labels": ["team"]}, {"min_replicas": 2}]}"#;
    let toml = "2policy = \"a\"\n[[rules]]\ndigest = true\nprivileged = false\n";
    let rules =
        concat!("0", include_str!("alert_rules/rules.yaml")).replace("annotations", "labels");
    let inputs = [yaml, json, toml, rules.as_str(), "3cpu=250m,memory=8Gi,gpu=none,jobs=3"];
    feed(&inputs.map(Vec::from), readers::policy::feed);
}

#[test]
fn git_repositories() {
    use orch::git::{ObjectId, ObjectKind, pack};
    use readers::git::{BLOB, SIGNER};
    let id = ObjectId::of(ObjectKind::Blob, BLOB);
    let commit = "4author A <a@b.example> 1798519958 +0000\n\
        committer A <a@b.example> 1798519958 +0000\n\
        gpgsig -----BEGIN SSH SIGNATURE-----\n \
        U1NIU0lHAAAAAQAAAGgAAAATZWNkc2Etc2hhMi1uaXN0cDI1NgAAAAhuaXN0cDI1NgAAAE\n \
        EEhQcas9Vs+cJVFIKaIAC1fzttzGseBlBnHQ6T8RMtMcyQP4UY49Rg1j2uMQidpddh+H14\n \
        NFblRZ6W0rXVFJynAQAAAANnaXQAAAAAAAAABnNoYTUxMgAAAGQAAAATZWNkc2Etc2hhMi\n \
        1uaXN0cDI1NgAAAEkAAAAhAJ4jwDnzph3zPMaUwBqduLnRBH1crs8XMZq6eaF91QtVAAAA\n \
        ICD7zt3+GOZwQwF4Sj/y3FgIYkKyAC6szlKWl2er1dFg\n \
        -----END SSH SIGNATURE-----\n\ntwo";
    let inputs = [
        format!("00039{id} HEAD\0shallow0006\x01a0000").into_bytes(),
        [b"1".to_vec(), pack::write(&[(ObjectKind::Blob, BLOB.repeat(9))])].concat(),
        b"2\x05\x04\x91\x01\x03\x01!".to_vec(),
        [&b"3100644 a\0"[..], &id.0[..], &b"120000 b\0"[..], &id.0[..]].concat(),
        Vec::from(commit),
        format!("5ada namespaces=\"git\" {SIGNER}").into_bytes(),
        Vec::from("5ssh://git@a.example:22/~/r%20s.git"),
        Vec::from("6a/\n**/*.y[a]ml\n!/a/b\n"),
        Vec::from("7variables: { a/b: [1.10, { c: true }] }\nfor_job: a\n---\njob: a\nimage: b\n"),
    ];
    feed(&inputs, readers::git::feed);
}

#[test]
fn nats_operations() {
    let inputs = [
        "CONNECT {\"echo\":false,\"user\":\"a\"}\r\nPING\r\nSUB a.* q 1\r\nUNSUB 1 5\r\n",
        "PUB a b 2\r\nhi\r\nHPUB a 18 20\r\nNATS/1.0\r\na: b\r\n\r\nhi\r\nPONG\r\n",
    ];
    feed(&inputs.map(Vec::from), readers::nats::feed);
}

#[test]
fn netlink_replies() {
    let message = |kind: u16, payload: &[u8]| {
        let len = u32::try_from(16 + payload.len()).unwrap().to_ne_bytes();
        [&len[..], &kind.to_ne_bytes(), &[0; 10], payload].concat()
    };
    let nested = [12, 0x8001, 6, 2, 7, 0].map(u16::to_ne_bytes).concat();
    let dump = [message(16, &nested), message(3, &[0; 4])].concat();
    feed(&[dump, message(2, &(-19_i32).to_ne_bytes())], readers::netlink::feed);
}

#[test]
fn calls_of_frameworks() {
    let subscribe = r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"roles":["a"]}}}"#;
    let accept = r#"{"type":"ACCEPT","framework_id":{"value":"f1"},"accept":{"operations":[{
"type":"LAUNCH","launch":{"task_infos":[{"task_id":{"value":"t1"},"resources":[
{"name":"mem","scalar":{"value":64}},{"name":"ports","ranges":{"range":[{"begin":80,"end":"81"}]}}],
"command":{"value":"a","uris":[{"value":"/srv/a.tgz"}]},"health_check":{"tcp":{"port":80}},
"container":{"volumes":[{"host_path":"/srv","container_path":"a"}],"docker":{"image":"a:1",
"network":"BRIDGE","parameters":[{"key":"env","value":"A=1"}]}}}]}}]}}"#;
    let protobuf = b"\n\x03\n\x01f\x10\x03\"\x1a\x12\x18\x08\x01\x12\x14\n\x12\x12\x03\n\x01t\"\x06\n\x04cpus:\x03\x1a\x01x";
    assert!(orch::mesos::protobuf::call_to_json(protobuf).unwrap().contains("cpus"));
    let agent = r#"{"attributes":{"a":1},"resources":{"cpus":2,"ports":"[1-5, 31000-32000]"}}"#;
    feed(&[subscribe.into(), accept.into(), protobuf.into(), agent.into()], readers::mesos::feed);
}

#[test]
fn outputs_of_steps() {
    let inputs = ["a=1\n\nb = x=y<<z\r\n", "notes<<END\none\n\ntwo=2\nEND\nc<<=\n=\n"];
    feed(&inputs.map(Vec::from), readers::step_outputs::feed);
}

#[test]
fn log_lines_of_podman() {
    let inputs = ["stdout F a b\n", "stderr P \n"];
    let inputs = inputs.map(|rest| format!("2027-01-02T20:51:38.653033442+00:00 {rest}"));
    feed(&inputs.map(Vec::from), readers::podman_log::feed);
}

#[test]
fn inputs_of_proxies() {
    let inputs =
        ["GET /a;b/%2e./<?q=\" HTTP/1.1\r\na: <\r\n", "a:$apr1$s$aaaaaaaaaaaaaaaaaaaaaa\n"];
    feed(&inputs.map(Vec::from), readers::proxy::feed);
    let parent = b"00-0123456789abcdef0011223344556677-00000000000000a1-01";
    feed(&[parent.to_vec()], readers::proxy::feed);
    let responses = [
        "HTTP/1.1 103 Hints\r\nlink: a\r\n b\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nokx",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n02;a=b\r\nok\r\n0\r\nt: 1\r\n\r\n",
    ];
    feed(&responses.map(Vec::from), readers::replica_response::feed);
}

#[test]
fn indexes_of_moved_volumes() {
    // The root, the file `f` with a block, and the directory `g`.
    let index = b"\x06\x0a\x04\x10\xc0\x83\x01\x0a\x0a\x08\x0a\x02\0f\x10\xa4\x83\x02\
                  \x05\x12\x03\x08\x80\x40\x0a\x0a\x08\x0a\x02\0g\x10\xc0\x83\x01";
    feed(&[index.to_vec()], readers::copier::feed);
}

#[test]
fn targets_and_tags_of_backups() {
    let inputs = ["s3:https://s3.example.com:9000/b/p", "n1:/srv/b", "orch-volume=shop/db/1f"];
    feed(&inputs.map(Vec::from), readers::backup::feed);
}

#[test]
fn answers_of_s3() {
    let listing = "<?xml version='1.0'?><ListBucketResult xmlns='a'><IsTruncated>true</IsTruncated>\
                   <Contents><Key>b/k&#x41;</Key><Size>7</Size></Contents></ListBucketResult>";
    let error = "<Error><Code>A</Code><Message>b &amp;&#10;<![CDATA[c]]></Message></Error>";
    assert_eq!(orch::restic::read_s3_answer(listing.as_bytes()), (Some(1), None));
    feed(&[listing, error].map(Vec::from), readers::s3::feed);
}

#[test]
fn headers_of_packs() {
    let id = [7_u8; 32];
    let header = [&[0_u8, 40, 0, 0, 0][..], &id[..], &[3, 50, 0, 0, 0, 99, 0, 0, 0][..], &id[..]];
    let header = header.concat();
    assert_eq!(orch::restic::pack_header_ranges(&header), Some(vec![(0, 40), (40, 50)]));
    feed(&[header], readers::pack_header::feed);
}

#[test]
fn saved_volumes() {
    use orch::archive::volume::{VolumeOrigin, write};
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Vec::new();
    let mut file = Vec::new();
    std::fs::write(directory.path().join("long".repeat(40)), "rows").unwrap();
    orch::archive::pack(directory.path(), "volume".as_ref(), &mut tar).unwrap();
    write(&VolumeOrigin { project: "a".into(), name: "b".into() }, &tar[..], &mut file).unwrap();
    feed(&[tar, file], readers::volume::feed);
}

#[test]
fn fetched_archives() {
    let directory = tempfile::tempdir().unwrap();
    let names = crate::support::files::make_archives(directory.path());
    let read = |name: &str| std::fs::read(directory.path().join(name)).unwrap();
    feed(&names.map(read), readers::fetched::feed);
}

#[test]
fn archives_of_images() {
    let layer = format!("sha256:{}", "1".repeat(64));
    let config =
        format!(r#"{{"os":"linux","architecture":"amd64","rootfs":{{"diff_ids":["{layer}"]}}}}"#);
    let listings = [
        ("manifest.json", r#"[{"Config":"blobs/c","RepoTags":["a:1"],"Layers":["blobs/l"]}]"#),
        ("index.json", r#"{"manifests":[{"digest":"m"}]}"#),
    ];
    let manifest = r#"{"config":{"digest":"c"},"layers":[{"digest":"l"}]}"#;
    let inputs = listings.map(|listing| {
        let mut builder = tar::Builder::new(Vec::new());
        let files = [listing, ("blobs/m", manifest), ("blobs/c", &*config), ("blobs/l", "layer")];
        for (path, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            builder.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    });
    feed(&inputs, readers::image_archive::feed);
}

#[test]
fn settings_of_zookeeper() {
    let inputs = [
        "dataDir=/d\ntickTime=2000\nmaxClientCnxns : 0\n4lw.commands.whitelist=a,\\\n b\n\
         -Djute.maxbuffer=0x9fffff\nDigestAuthenticationProvider.superDigest=super:x\n",
        " /10.0.0.1:57548[1](queued=0,sid=0x1,to=10000)\n/zookeeper/config\n\t0x2\n",
    ];
    feed(&inputs.map(Vec::from), readers::zookeeper_settings::feed);
}

#[test]
fn crontabs() {
    let user =
        "# Backup\nCRON_TZ=Asia/Tokyo\n30 2 1,15 * mon-fri a%b\n@reboot x\n0~9 22-2 * * * y\n";
    let system = "SHELL=/bin/bash\n17 *\t* * * root cd / && run-parts --report /etc/cron.hourly\n";
    let chronos = r#"[{"name": "a b", "command": "x", "schedule": "R/2024-01-01T02:00:00Z/PT24H",
        "scheduleTimeZone": "PST", "container": {"image": "i:1", "network": "BRIDGE"}},
        {"name": "c", "shell": false, "command": "x", "arguments": ["y"], "parents": ["a b"]}]"#;
    let request = r#"{"name": "a", "command": "x", "schedule": "R2//P1D", "epsilon": "PT9M",
        "retries": "3", "environmentVariables": [{"name": "A", "value": "b"}]}"#;
    let metronome = include_str!("../../src/formats/cron/tests/metronome.json");
    let inputs = [("0", user), ("1", system), ("0", chronos), ("0", request), ("0", metronome)];
    feed(&inputs.map(|(form, text)| [form, text].concat().into_bytes()), readers::cron::feed);
}

#[test]
fn expressions() {
    let written = [
        "inputs.text.startsWith(\"'\") && size(inputs.list) in [1, 2.5, 'a'] ? -inputs.number : !true",
        "echo ${{ inputs.text }} \"${{ inputs.list[0] }}\" '${{ inputs.text }}' $${{ x }} # ${{ inputs.text }}",
        "cat <<E\n${{ inputs.text }}\nE\n",
    ];
    feed(&written.map(|text| text.as_bytes().to_vec()), readers::expression::feed);
}

#[test]
fn compose_files() {
    let all = include_str!("compose/all.yaml");
    let other = "services: { base: { image: b, env_file: app.env, volumes: ['./a:/b'] } }";
    let small =
        "include: [other.yaml]\nservices: { a: { extends: { file: other.yaml, service: base } } }";
    let env = "IMAGE=a:1\nPORT=80\nNET=3\n";
    let inputs = [all, small].map(|text| [text, other, env, "A=1"].join("\0").into_bytes());
    feed(&inputs, readers::compose::feed);
}

/// A clock that stands still, so that the files are always the same.
#[derive(Debug)]
struct Still;

impl orch::clock::Clock for Still {
    fn now(&self) -> Timestamp {
        Timestamp(1_700_000_000_000)
    }

    fn uptime(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    fn random(&self) -> u64 {
        1
    }
}

#[tokio::test]
async fn files_of_the_audit_log() {
    use orch::audit::AuditLog;

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("0000000001.jsonl");
    let mut inputs = Vec::new();
    for what in ["PUT /v1/jobs/web/scale", "DELETE /v1/jobs/web"] {
        let clock = std::sync::Arc::new(Still);
        let metrics = orch::observe::metrics::Metrics::new().unwrap();
        let log = AuditLog::start(dir.path().to_owned(), "s1".to_owned(), clock, metrics).unwrap();
        for status in [200, 403] {
            let row = log.request();
            let what = what.to_owned();
            let status = Some(status);
            log.record(orch::view::access::audit::AuditRow { what, status, ..row }).await;
        }
        log.stop().await;
        inputs.push(std::fs::read(&file).unwrap());
        // What a killed server leaves behind; the next one closes it.
        let torn = [inputs.last().unwrap(), b"{\"number\":".as_slice()].concat();
        std::fs::write(&file, &torn).unwrap();
        inputs.push(torn);
    }
    assert!(String::from_utf8_lossy(&inputs[2]).contains("torn"));
    feed(&inputs, readers::audit_log::feed);
}

#[test]
fn dns_questions() {
    let question = |name: &str, kind: u8, more: &[u8]| {
        let mut bytes = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(!more.is_empty())];
        for label in name.split('.') {
            bytes.push(u8::try_from(label.len()).unwrap());
            bytes.extend(label.as_bytes());
        }
        bytes.extend([0, 0, kind, 0, 1]);
        bytes.extend(more);
        bytes
    };
    // EDNS with room for 4096 bytes.
    let edns = [0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0];
    let inputs = [
        question("web.default.orch", 1, &edns),
        question("_http._tcp.web.default.orch", 33, &edns),
        question("web.shop.marathon.mesos", 1, &[]),
        question("www.example.com", 28, &[]),
    ];
    feed(&inputs, readers::dns::feed);
}

#[test]
fn certificates() {
    let made = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
    let certificate = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let inputs = [format!("{certificate}{key}"), format!("{key}{certificate}{certificate}"), key];
    feed(&inputs.map(String::into_bytes), readers::certificate::feed);
}

#[test]
fn keys_and_responses_of_name_servers() {
    let commented = "# a key\nkey a.b. { secret \"//8=\"; algorithm HMAC-SHA512; }; // its end\n";
    // A header, a question, a CNAME record and a TSIG record.
    let response = b"\0\x07\x84\0\0\x01\0\x01\0\0\0\x01\
        \x01a\0\0\x05\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\0\x05\0\x04\x01b\xc0\x0c\
        \x04acme\0\0\xfa\0\xff\0\0\0\0\0\x21\x0bhmac-sha256\0\
        \0\0\0\0\0\0\x01\x2c\0\x04mac!\0\x07\0\0\0\0";
    let inputs = [Vec::from(readers::tsig::KEY), Vec::from(commented), response.to_vec()];
    feed(&inputs, readers::tsig::feed);
}

#[test]
fn configs_of_images() {
    let layer = "0".repeat(64);
    let config = format!(
        r#"{{"os":"linux","architecture":"amd64","rootfs":{{"diff_ids":["sha256:{layer}"]}},
            "config":{{"Volumes":{{"/data":{{}}}},"Healthcheck":{{"Test":["CMD","true"]}}}}}}"#
    );
    feed(&[config.into_bytes()], readers::image_config::feed);
}

#[test]
fn sessions_of_browsers() {
    let inputs = [
        "a=b; __Host-orch=b3JjaF94; c=d\nAAAAAAAA",
        "__Host-orch=b3JjaF94\n\norch, AAAAAAAA",
        "__Host-orch=\n\n",
    ];
    feed(&inputs.map(|input| input.as_bytes().to_vec()), readers::session::feed);
}

#[test]
fn identities() {
    let jwt = "eyJhbGciOiJFUzI1NiJ9.eyJhdWQiOiJvcmNoIn0.AAAA";
    let inputs = [
        format!(
            "{jwt}\n{{\"keys\":[{{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"AQ\",\"y\":\"Ag\"}}]}}"
        ),
        format!("orchjob.{}\norch keyring 1\n{}=", "A".repeat(75), "A".repeat(43)),
        "a.b.c\n{\"a.b\":[{\"c\":{\"ops\":1}}],\"_claim_names\":{\"groups\":\"s\"}}".to_owned(),
        "Bearer error=\"a\", error_description=\"b\"\n{\"error\":\"slow_down\",\"interval\":\"7\"}"
            .to_owned(),
        "\n{\"device_code\":\"a\",\"user_code\":\"b\",\"verification_url\":\"c\"}".to_owned(),
        "write:job:web-*-db".to_owned(),
        "user:ci/repo:a/*".to_owned(),
    ];
    feed(&inputs.map(String::into_bytes), readers::identity::feed);
}

#[test]
fn measurements() {
    use orch::series::{SampleBatch, SampleGroup, SeriesStore};

    let page =
        "# HELP a b\n# TYPE a counter\na{b=\"c\\n\",d=\"\"} 1.5e3 1700000000\nx NaN\ny +Inf\n";
    let line = br#"{"level": "error", "request": {"id": 7}, "msg": "a"}"#;
    let mut group = SampleGroup::new([("name", "web.0".to_owned())]);
    group.add("up", 1.0);
    group.add_with("bytes", [("device", "sda")], 0.5);
    let at = 1_700_000_010_000;
    let batch = SampleBatch { at, instance: "n1".to_owned(), groups: vec![group] };
    let packed = batch.pack().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let store = SeriesStore::open(dir.path(), 1 << 30, at).unwrap();
    store.append(&batch, &packed, at).unwrap();
    let wanted = orch::series::SeriesSelection {
        matchers: vec![orch::series::Matcher::is("instance", "n1")],
        from: 0,
        to: at,
        labels_only: false,
    };
    let found = store.select(&wanted).unwrap().pack(1 << 20).unwrap().remove(0);
    let inputs = [
        [&[0], page.as_bytes()].concat(),
        b"\0cpu0 1 2\nA(b): 3 kB\nTcp: InSegs\nTcp: 4\nmd0 : active a[0]\n [2/1]\n".to_vec(),
        b"\0timestamp,cpu,memory\n0,1.5,2\n300,,3\n".to_vec(),
        [&[1], packed.as_slice()].concat(),
        [&[2], found.as_slice()].concat(),
        [&[3], line.as_slice()].concat(),
        [&[3], b"time=1 level=error request.id=\"7\"".as_slice()].concat(),
    ];
    feed(&inputs, readers::measurements::feed);
}

#[test]
fn questions_in_promql() {
    let inputs = [
        "sum by (job) (rate(requests_total{job=~\"w.*\"}[1m] offset 15s))",
        "histogram_quantile(0.9, rate(seconds_bucket[1m])) > bool 0.05 or up",
        "max_over_time((requests_total / on (job) group_left up)[1m:15s]) ^ -2",
        r"up{job=~`{a}[]\w-.[:alpha:]]{1,2}\Q.\E\101\x{41}\p{^L}\b`}",
        "topk(2, label_replace({__name__=~\"up|requests_total\"}, \"a\", \"$1\", \"job\", \"(.*)\"))",
        "# what's up\nup{job=`\\``}or(up[60] offset -1e3)",
    ];
    let inputs = inputs.map(|text| text.as_bytes().to_vec());
    feed(&inputs, readers::promql::feed);
    // Too slow for thousands of variations; the text between two \u{1} is repeated.
    for text in [
        "# what's up\n1\u{1}+1\u{1}",
        "up{job=`\\``}\u{1}or(up)\u{1}",
        "# \"\n\u{1}-(\u{1}up\u{1})\u{1}",
        "count_over_time(count_values('v', vector(time()))[1y:1s])",
    ] {
        readers::promql::feed(text.as_bytes());
    }
}

#[test]
fn log_entries() {
    let requests = example_commands();
    let mut inputs = Vec::new();
    for some in [&requests[..], &requests[..1], &requests[2..4]] {
        let mut batch = BatchWriter::new(Timestamp(1_700_000_000_000));
        for request in some {
            batch.push(&to_bytes(request).unwrap());
        }
        inputs.push(batch.finish());
    }
    feed(&inputs, readers::log_entry::feed);
}

#[test]
fn journals() {
    let first = include_bytes!("../golden/log-journal-v1.bin").to_vec();
    // It has the next number, and so a wrong checksum.
    let mut second = first.clone();
    second[15] += 1;
    feed(&[[first.as_slice(), &second].concat(), first], readers::journal::feed);
}

#[test]
fn snapshots() {
    let mut state = State::newest();
    let mut inputs = Vec::new();
    for (i, request) in example_commands().iter().enumerate() {
        let stamp = Stamp { index: i as u64 + 1, at: Timestamp(1_700_000_000_000 + i as u64) };
        assert!(state.apply(stamp, request).reply.is_ok());
        let mut bytes = Vec::new();
        snapshot::write(&state, &mut bytes).unwrap();
        inputs.push(bytes);
    }
    feed(&inputs, readers::snapshot::feed);
}

#[test]
fn messages() {
    use orch::model::jobs::allocation::{AllocReport, AllocStatus, Assignment, Grant, Health};
    use orch::model::name::AllocId;
    use orch::model::nodes::node::NodeSpec;
    use orch::model::values::resources::Resources;

    let spec = read(&example_files()[0], Format::Yaml).unwrap().remove(0);
    let grant = Grant { ports: [("http".parse().unwrap(), 20_000)].into(), ..Grant::default() };
    let assignment = Assignment {
        is_canary: false,
        expected: Default::default(),
        id: AllocId(1),
        version: 1,
        index: 0,
        grant,
        spec: spec.into(),
        owners: Vec::new(),
    };
    let report = AllocReport {
        id: AllocId(1),
        generation: 1,
        status: AllocStatus::Running,
        health: Health::Healthy,
        ready: true,
        tasks: Default::default(),
        message: "fine".to_owned(),
        kind: None,
    };
    let node = NodeSpec {
        name: "n1".parse().unwrap(),
        agent_id: 7,
        address: "127.0.0.1".to_owned(),
        class: "web".to_owned(),
        attributes: [("zone".to_owned(), "a".to_owned())].into(),
        resources: Resources {
            cpu_milli: 1000,
            memory: 1 << 30,
            disk: 1 << 30,
            gpu: 0,
            gpu_milli: 0,
        },
        runtimes: ["docker".to_owned()].into(),
        volume_roots: vec!["/srv".to_owned()],
        port_range: (20_000, 30_000),
        version: "0.1.0".to_owned(),
        capabilities: None,
    };
    let inputs = [
        [vec![0], to_bytes(&assignment).unwrap()].concat(),
        [vec![1], to_bytes(&report).unwrap()].concat(),
        [vec![2], to_bytes(&node).unwrap()].concat(),
    ];
    feed(&inputs, readers::message::feed);
}

#[test]
fn marathon_definitions() {
    use orch::marathon::messages::{CommandInfo, ServiceDefinition};
    use prost::Message as _;

    let stored = ServiceDefinition {
        id: "shop_web".to_owned(),
        cmd: CommandInfo { value: Some("run".to_owned()), ..CommandInfo::default() },
        instances: 2,
        ports: vec![10_000, 0],
        dependencies: vec!["shop_db".to_owned()],
        ..ServiceDefinition::default()
    };
    let app = r#"{"id": "/", "apps": [{"id": "/a", "cmd": "x", "instances": 2, "env": {"A": "1"},
        "container": {"docker": {"image": "a:1"}, "portMappings": [{"containerPort": 80}],
        "volumes": [{"containerPath": "/a", "hostPath": "/b", "mode": "RO"}]},
        "constraints": [["rack", "LIKE", "r[1-3]|x"]],
        "healthChecks": [{"protocol": "HTTP", "portIndex": 0}]}]}"#;
    let balanced = r#"{"id": "/b", "cmd": "x", "portDefinitions": [{"port": 10001}], "labels": {
        "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "a.b,c", "HAPROXY_0_PATH": "-i /x /y",
        "HAPROXY_0_PORT": "80", "HAPROXY_0_BACKEND_WEIGHT": "3"}}"#;
    let pod = r#"{"id": "/p", "containers": [{"name": "c", "image": {"id": "a:1"},
        "endpoints": [{"name": "w", "containerPort": 80}]}], "scaling": {"instances": 2}}"#;
    let inputs = [
        [&[0], &stored.encode_to_vec()[..]].concat(),
        [&[1], app.as_bytes()].concat(),
        [&[1], balanced.as_bytes()].concat(),
        [&[1], pod.as_bytes()].concat(),
    ];
    feed(&inputs, readers::marathon::feed);
}

/// Each kind of message, with the byte that names it to the reader.
fn zookeeper_messages() -> Vec<Vec<u8>> {
    use orch::jute::quorum::{AuthInfo, INFORM, QuorumPacket};
    use orch::jute::reply::{ConnectReply, MultiReply, MultiResult};
    use orch::jute::request::*;
    use orch::jute::txn::{Transaction, Txn, TxnHeader};
    use orch::jute::{Acl, Field, Id, Op};

    let acl = vec![Acl::open()];
    let create = CreateRequest { path: "/a/b", data: Some(b"data"), acl, flags: 3 };
    let request = |op: Op, record: Vec<u8>| {
        let header = RequestHeader { xid: 7, op: op.number() };
        [vec![1], header.to_bytes(), record].concat()
    };
    let ops = vec![
        MultiOp::Create(create.clone()),
        MultiOp::Check(VersionRequest { path: "/a", version: 1 }),
    ];
    let watches = SetWatches2Request {
        relative_zxid: 5,
        data: vec!["/a"],
        exist: vec!["/b", "/c"],
        child: Vec::new(),
        persistent: vec!["/d"],
        persistent_recursive: vec!["/"],
    };
    let connect = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 9,
        timeout: 4000,
        session_id: 0x100_0000,
        password: vec![7; 16],
        read_only: Some(false),
    };
    let password = [7; 16];
    let accepted = ConnectReply {
        protocol_version: 0,
        timeout: 4000,
        session_id: 1,
        password,
        read_only: None,
    };
    let header = TxnHeader { client_id: 1, cxid: 2, zxid: 3, time: 4, op: -11 };
    let closed = Txn::CloseSession(Some(vec!["/a/e", "/b"]));
    let transaction = Transaction { header, txn: closed, digest: None }.to_bytes();
    let ids = vec![Id { scheme: "ip".to_owned(), id: "127.0.0.1".to_owned() }];
    let auth = AuthInfo(Some(ids));
    let packet = QuorumPacket { kind: INFORM, zxid: 3, data: Some(&transaction), auth };
    let results = vec![MultiResult::Error(-101), MultiResult::Delete];
    vec![
        [vec![0], connect.to_bytes()].concat(),
        request(Op::Create, create.to_bytes()),
        request(Op::Multi, MultiRequest { ops }.to_bytes()),
        request(Op::SetWatches2, watches.to_bytes()),
        [vec![2], transaction.clone()].concat(),
        [vec![3], packet.to_bytes()].concat(),
        [vec![4], accepted.to_bytes()].concat(),
        [vec![5], MultiReply { results }.to_bytes()].concat(),
    ]
}

#[test]
fn messages_of_zookeeper() {
    feed(&zookeeper_messages(), readers::zookeeper_message::feed);
}

#[test]
fn snapshot_files_of_zookeeper() {
    use orch::jute::file::{AclRow, NodeRow, SessionRow};
    use orch::jute::{Acl, StatPersisted};
    use orch::zookeeper::snapshot_file::{SnapshotDigest, SnapshotTrailer, SnapshotWriter};

    let sessions = [SessionRow { id: 1, timeout: 4000 }];
    let acls = [AclRow { key: 1, acl: vec![Acl::open()] }];
    let digest = Some(SnapshotDigest { zxid: 1, version: 2, digest: 3 });
    let file = |tail: SnapshotTrailer| {
        let mut writer = SnapshotWriter::new(Vec::new(), sessions.iter(), acls.iter()).unwrap();
        for (path, data) in [("", None), ("/a", Some(b"data".as_slice())), ("/a/b", Some(b""))] {
            let stat = StatPersisted::default();
            writer.node(&NodeRow { path, data, acl: 1, stat }).unwrap();
        }
        writer.finish(tail).unwrap()
    };
    let plain = file(SnapshotTrailer { digest, last_zxid: Some(4) });
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut gzip, &plain).unwrap();
    let block = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
    let length = (block.len() as u32).to_be_bytes();
    let snappy = [b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01", length.as_slice(), &block].concat();
    let inputs = [
        plain,
        file(SnapshotTrailer { digest, last_zxid: None }),
        file(SnapshotTrailer::default()),
    ];
    feed(
        &[inputs.as_slice(), &[gzip.finish().unwrap(), snappy]].concat(),
        readers::zookeeper_snapshot::feed,
    );
}

#[test]
fn log_files_of_zookeeper() {
    use orch::zookeeper::txn_log_file::LogWriter;

    let mut writer = LogWriter::new(Vec::new()).unwrap();
    for message in zookeeper_messages().iter().filter(|message| message[0] == 2) {
        writer.append(&message[1..]).unwrap();
        writer.append(&message[1..]).unwrap();
    }
    let bytes = writer.finish().unwrap();
    let padded = [bytes.as_slice(), &[0; 100]].concat();
    let torn = bytes[..bytes.len() - 5].to_vec();
    feed(&[bytes, padded, torn], readers::zookeeper_log::feed);
}
