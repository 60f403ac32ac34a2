//! Passes between two directories, with rsync as the judge. They need root, as the copier does.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use crate::record::{FileData, PutEntry, TreeEntry, TreeRecord};
use crate::{CopyChannel, TreeReceiver, TreeSender, clone_tree};

struct TestChannel<'t> {
    to: mpsc::Sender<Bytes>,
    from: mpsc::Receiver<Bytes>,
    /// Sees each batch before it is sent.
    intercept: &'t mut (dyn FnMut(&mut Vec<u8>) + Send),
}

impl CopyChannel for TestChannel<'_> {
    fn send(&mut self, batch: Bytes) -> io::Result<()> {
        let mut batch = batch.to_vec();
        (self.intercept)(&mut batch);
        self.to.send(batch.into()).map_err(io::Error::other)
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        self.from.recv().map_err(io::Error::other)
    }

    fn advance(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Copies `a` to `b`. Nothing may touch `outside`.
struct TestPair {
    top: TempDir,
    sender: TreeSender,
    receiver: TreeReceiver,
}

/// The sleep lets the clock of change times tick.
#[track_caller]
fn shell(directory: &Path, script: &str) -> String {
    let script = format!("{script}\nsleep 0.02");
    let done = Command::new("bash").args(["-ec", &script]).current_dir(directory).output().unwrap();
    assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8_lossy(&done.stdout).into_owned()
}

impl TestPair {
    /// In memory, where a sync does not wait for other tests.
    fn new() -> Self {
        Self::within("/dev/shm")
    }

    fn within(directory: &str) -> Self {
        let top = tempfile::tempdir_in(directory).unwrap();
        shell(top.path(), "mkdir a b outside; echo private > outside/f; chmod 600 outside/f");
        let mut sender = TreeSender::default();
        sender.settle_time = Duration::from_millis(15);
        Self { top, sender, receiver: TreeReceiver::default() }
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        shell(&self.top.path().join("a"), script)
    }

    /// Whether the digests are equal.
    fn pass(
        &mut self,
        is_last: bool,
        intercept: &mut (dyn FnMut(&mut Vec<u8>) + Send),
    ) -> io::Result<bool> {
        let (to, changes) = mpsc::channel();
        let (index, from) = mpsc::channel();
        let top = self.top.path();
        std::thread::scope(|scope| {
            let received = scope.spawn(|| {
                let mut channel = TestChannel { to: index, from: changes, intercept: &mut |_| () };
                self.receiver.pass(&top.join("b"), top, &mut channel)
            });
            let sent =
                self.sender.pass(&top.join("a"), is_last, &mut TestChannel { to, from, intercept });
            match (sent, received.join().unwrap()) {
                (Ok(sent), Ok(received)) => Ok(sent == received),
                both => Err(io::Error::other(format!("{both:?}"))),
            }
        })
    }

    /// Returns the bytes that were sent.
    #[track_caller]
    fn copy(&mut self) -> usize {
        let mut bytes = 0;
        assert!(self.pass(false, &mut |batch| bytes += batch.len()).unwrap());
        for direction in ["./ ../b", "../b/ ."] {
            let compare = format!("rsync -aHAXni --checksum --delete -@-1 {direction}");
            assert_eq!(self.run(&compare), "");
        }
        bytes
    }

    fn outside(&self) -> String {
        self.run("stat -c '%n %a %u %h %z' ../outside ../outside/*")
    }
}

#[test]
fn every_kind_of_file_and_metadata_survives() {
    let mut pair = TestPair::within("/var/tmp");
    let outside = pair.outside();
    pair.run(
        r#"mkdir -p d/e d.x; echo 1 > d/old; echo 2 > $'\xff\n'; touch empty; cp /bin/true tool
        ln d/old hard; ln -s ../outside/f link; ln -P link link2; ln -s ../outside dir; mkfifo pipe
        mknod null c 1 3; python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("socket")'
        chown -h 70:71 . link tool; chmod 6755 tool; chmod 0 d/e; chmod 1750 .
        setfattr -n security.capability -v 0x0100000200040000000000000000000000000000 tool
        setfacl -m u:5:rw,d:g:6:rx d; setfacl -m u:7:r empty; setfattr -n user.a -v 1 d hard
        touch -hd '1969-07-20 20:17:40.123456789' link empty d
        truncate -s 50M sparse; echo 3 >> sparse; truncate -s 60M sparse
        head -c 1M /dev/zero > dense"#,
    );
    assert!(pair.copy() < 20_000 + std::fs::read("/bin/true").unwrap().len());
    let blocks = |name| pair.top.path().join("b").join(name).metadata().unwrap().blocks();
    assert!(blocks("sparse") < 100 && blocks("dense") >= 2048);

    // A file that is moved in does not get the default ACL.
    pair.run("echo 4 > new; mv new d; setfattr -x user.a hard; setfacl -b empty; touch tool");
    pair.run("rm dir link; mkdir dir; echo 5 | tee link dir/f");
    pair.copy();
    assert_eq!(pair.outside(), outside);
}

#[test]
fn a_clone_is_equal_and_a_pass_into_it_leaves_the_original_as_it_is() {
    let mut pair = TestPair::new();
    pair.run(
        "mkdir -p d/e; head -c 2500K /dev/urandom > d/big; ln d/big hard; ln -s ../outside/f link
        mkfifo pipe; touch empty; truncate -s 5M sparse; echo 3 >> sparse; truncate -s 9M sparse
        chown -h 70:71 . link hard; chmod 0 d/e; chmod 1750 .",
    );
    let [original, clone] = ["a", "b"].map(|name| pair.top.path().join(name));
    clone_tree(&original, &clone, &mut || Ok(())).unwrap();
    let compare = "rsync -aHAXni --checksum --delete -@-1";
    assert_eq!(pair.run(&format!("{compare} ./ ../b")), "");
    assert!(clone.join("sparse").metadata().unwrap().blocks() < 100);

    // The original is the outdated copy, and `a` has the newer data.
    pair.run("cd ..; mv a old; cp -a old a; cp -a old before");
    pair.run("echo new | dd of=hard bs=8K seek=7 conv=notrunc");
    assert!(pair.copy() < 10_000);
    assert_eq!(pair.run(&format!("{compare} ../before/ ../old")), "");
}

#[test]
fn only_changed_blocks_are_sent_also_after_a_restart() {
    let mut pair = TestPair::within("/var/tmp");
    pair.run("mkdir x y; head -c 4M /dev/urandom > big; echo 1 > x/f; echo 2 > y/f");
    pair.run("touch -d 2020-01-01 big x/f y/f");
    assert!(pair.copy() > 4 << 20);
    for seek in [7, 300] {
        pair.run(&format!("echo new | dd of=big bs=8K seek={seek} conv=notrunc"));
        pair.run("touch -d 2020-01-01 big; mv x z; mv y x; mv z y");
        assert!(pair.copy() < 9000);
        (pair.sender, pair.receiver) = Default::default();
    }
}

#[test]
fn a_write_to_a_mapped_page_that_is_dirty_already_is_found() {
    for mut pair in [TestPair::new(), TestPair::within("/var/tmp")] {
        pair.run("head -c 64K /dev/urandom > mapped");
        let program = "import mmap, os, sys, time\nm = mmap.mmap(os.open('a/mapped', os.O_RDWR), 0)\n\
                       for _ in sys.stdin: m[9] ^= 1; time.sleep(0.05); print(flush=True)";
        let mut writer = Command::new("python3");
        writer.args(["-c", program]).current_dir(&pair.top);
        let mut writer = writer.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut written = BufReader::new(writer.stdout.take().unwrap()).lines();
        for _ in 0..3 {
            writeln!(writer.stdin.as_ref().unwrap()).unwrap();
            written.next().unwrap().unwrap();
            pair.copy();
        }
        writer.wait().unwrap();
    }
}

/// Commands on a few names, of which many fail.
fn random_changes(seed: u64, count: u64) -> String {
    let paths = ["p", "q", "p.", "p/p", "p/q", "q/p", "p/q/r"];
    let commands = [
        "mkdir -p $a",
        "rm -r $a",
        "mv -T $a $b",
        "ln -PfT $a $b",
        "ln -sfT nowhere/$n $a",
        "head -c $n /dev/urandom > $a",
        "head -c $n /dev/urandom > new; mv -T new $a",
        "truncate -s $n $a",
        "dd if=/dev/zero of=$a bs=$n count=1 conv=notrunc",
        "echo $n >> $a",
        "chown -h $n $a",
    ];
    let line = |step: u64| {
        let draw =
            |salt, of: usize| xxh3_64(format!("{seed} {step} {salt}").as_bytes()) as usize % of;
        let [a, b] = [0, 1].map(|salt| paths[draw(salt, paths.len())]);
        format!("a={a} b={b} n={}; {}\n", draw(2, 300_000), commands[draw(3, commands.len())])
    };
    format!("set +e\n{}", (0..count).map(line).collect::<String>())
}

#[test]
fn random_changes_between_and_during_passes_are_copied() {
    let mut pair = TestPair::new();
    for seed in 0..25 {
        pair.run(&random_changes(seed, 12));
        pair.copy();
    }
    // An index of several batches.
    pair.run("mkdir many; cd many; seq -f %0200g 3000 | xargs touch");
    let source = pair.top.path().join("a");
    let writer = std::thread::spawn(move || shell(&source, &random_changes(100, 400)));
    while !writer.is_finished() {
        assert!(pair.pass(false, &mut |_| ()).unwrap());
    }
    pair.run("rm many/*7");
    pair.copy();
}

#[test]
fn a_pass_is_not_verified_if_either_side_differs_from_what_was_sent() {
    let with_file = || {
        let pair = TestPair::new();
        pair.run("head -c 50K /dev/urandom > f");
        pair
    };
    let mut flip =
        |batch: &mut Vec<u8>| batch.iter_mut().skip(5000).take(1).for_each(|it| *it ^= 1);
    assert!(!with_file().pass(true, &mut flip).unwrap());

    let mut pair = with_file();
    pair.copy();
    pair.copy();
    pair.run("echo other | dd of=../b/f conv=notrunc; touch -r f ../b/f");
    assert!(!pair.pass(true, &mut |_| ()).unwrap());

    let mut pair = with_file();
    let source = pair.top.path().join("a");
    let error = pair.pass(true, &mut |_| drop(shell(&source, "echo late >> f"))).unwrap_err();
    assert!(error.to_string().contains("./f: changed during the last pass"), "{error}");

    let mut pair = with_file();
    let source = pair.top.path().join("a");
    let flags = rustix::fs::XattrFlags::empty();
    let mut stamp =
        |_: &mut Vec<u8>| rustix::fs::setxattr(&source, "user.orch.1", b"a", flags).unwrap();
    assert!(pair.pass(true, &mut stamp).unwrap());

    let mut pair = with_file();
    pair.copy();
    pair.run("cd ..; mv a away; mkdir a");
    assert!(pair.pass(true, &mut |_| ()).unwrap_err().to_string().contains("was replaced"));
    pair.run("cmp ../away/f ../b/f");
}

#[test]
fn no_record_reaches_outside_of_the_directory() {
    let put = |path: &str, mode: u32, link: &str| {
        let entry = TreeEntry { path: path.into(), mode, link: link.into(), ..Default::default() };
        TreeRecord::Put(PutEntry { entry, is_new: path.ends_with("new"), ..Default::default() })
    };
    let data = TreeRecord::Data(FileData { offset: 0, bytes: "x".into() });
    let remove = |path: &str| TreeRecord::Remove(path.into());
    for records in [
        vec![put("\0../outside/new", 0o100_644, "")],
        vec![put("\0..", 0o40_755, ""), remove("\0..\0outside")],
        vec![put("\0dir", 0o40_755, ""), remove("\0dir\0f")],
        vec![put("\0dir", 0o120_777, ""), put("\0dir\0new", 0o100_644, "")],
        vec![put("\0link", 0o100_644, ""), data],
        vec![put("\0new", 0, "\0dir\0f")],
        vec![put("\0new", 0, "\0..\0outside\0f")],
    ] {
        let mut pair = TestPair::new();
        pair.run("ln -s ../outside ../b/dir; ln -s ../outside/f ../b/link");
        let outside = pair.outside();
        let mut forged = Vec::new();
        for record in [vec![put("", 0o40_755, "")], records, vec![TreeRecord::End(())]].concat() {
            record.append_to(&mut forged).unwrap();
        }
        let error = pair.pass(false, &mut |batch| batch.clone_from(&forged)).unwrap_err();
        assert!(!error.to_string().contains("Ok("), "{error}");
        assert_eq!(pair.outside(), outside);
    }
}
