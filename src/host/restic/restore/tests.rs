//! Restores from a small repository that has each blob in a pack of its own, and no index.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use orch_rpc::backup::{BackupWorkerError, UnreadPaths};
use rustic_core::repofile::{MasterKey, Node, NodeType, Tree};
use rustic_core::{Id, TreeId};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::blobs::BlobReader;
use super::walk::{ItemRestore, is_safe};
use crate::cipher::RepositoryCipher;
use crate::{outcome, store};

struct TestRepository {
    top: TempDir,
    cipher: RepositoryCipher,
}

impl TestRepository {
    fn new() -> Self {
        let top = tempfile::tempdir().unwrap();
        fs::write(top.path().join("config"), "").unwrap();
        Self { top, cipher: RepositoryCipher::new(MasterKey::default()).unwrap() }
    }

    fn pack_of(&self, plain: &[u8]) -> PathBuf {
        self.top.path().join(format!("data/{0:.2}/{0}", hex::encode(Sha256::digest(plain))))
    }

    fn blob(&self, plain: &[u8]) -> Id {
        let id: [u8; 32] = Sha256::digest(plain).into();
        let mut pack = self.cipher.encrypt(plain).unwrap();
        let entry = [&[0_u8][..], &(pack.len() as u32).to_le_bytes()[..], &id[..]].concat();
        let header = self.cipher.encrypt(&entry).unwrap();
        pack.extend(&header);
        pack.extend((header.len() as u32).to_le_bytes());
        let path = self.pack_of(plain);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, pack).unwrap();
        Id::new(id)
    }

    fn file(&self, name: &str, chunks: &[&str]) -> Node {
        let mut node = Node::new_node(name.as_ref(), NodeType::File, Default::default());
        node.content = Some(chunks.iter().map(|it| self.blob(it.as_bytes()).into()).collect());
        node
    }

    fn directory(&self, name: &str, nodes: Vec<Node>) -> Node {
        let mut node = Node::new_node(name.as_ref(), NodeType::Dir, Default::default());
        node.subtree = Some(self.blob(&serde_json::to_vec(&Tree { nodes }).unwrap()).into());
        node
    }

    /// The root of a snapshot with the volume `v`.
    fn snapshot(&self, nodes: Vec<Node>) -> TreeId {
        self.directory("root", vec![self.directory("v", nodes)]).subtree.unwrap()
    }

    fn reader(&self) -> BlobReader {
        BlobReader::open(store::in_directory(self.top.path()), self.cipher.clone()).unwrap()
    }
}

fn restore(reader: &BlobReader, root: TreeId, allow: bool) -> io::Result<(TempDir, UnreadPaths)> {
    let into = tempfile::tempdir()?;
    let restore = ItemRestore::new(reader, into.path(), allow);
    let mut walk = restore.walk(root, "v")?;
    // Parts of two nodes separate the names of a file.
    while !walk.has_ended() {
        restore.write(restore.next_nodes(&mut walk, 2)?)?;
    }
    let unread = restore.unread()?;
    Ok((into, unread))
}

fn is_damage(error: &io::Error) -> bool {
    matches!(outcome::worker_error(error), BackupWorkerError::DamagedData(_))
}

#[test]
fn damaged_files_and_directories_are_left_out_whole_and_only_on_request() {
    let repository = TestRepository::new();
    let linked = |name: &str, chunk: &str, inode: u64| {
        let mut node = repository.file(name, &["first", chunk]);
        node.meta.links = 2;
        node.meta.device_id = 1;
        node.meta.inode = inode;
        node
    };
    let mut unlisted = repository.directory("e", Vec::new());
    unlisted.subtree = Some(TreeId::default());
    let root = repository.snapshot(vec![
        linked("a", "flipped", 1),
        linked("b", "flipped", 1),
        repository.file("c", &["first", "removed"]),
        repository.directory("d", vec![linked("x", "\0\0", 2), linked("y", "\0\0", 2)]),
        unlisted,
        repository.file("f", &[]),
    ]);
    let mut pack = fs::read(repository.pack_of(b"flipped")).unwrap();
    pack[20] ^= 1;
    fs::write(repository.pack_of(b"flipped"), pack).unwrap();
    fs::remove_file(repository.pack_of(b"removed")).unwrap();

    let error = restore(&repository.reader(), root, false).unwrap_err();
    assert!(is_damage(&error) && error.to_string().contains("--allow-damaged"), "{error}");
    let (into, unread) = restore(&repository.reader(), root, true).unwrap();
    assert_eq!(unread.paths, ["a", "b", "c", "e/"]);
    assert_eq!(fs::read_dir(into.path().join("v")).unwrap().count(), 2);
    assert_eq!(fs::read(into.path().join("v/d/y")).unwrap(), b"first\0\0");
    assert!(is_damage(&restore(&repository.reader(), TreeId::default(), true).unwrap_err()));
}

#[test]
fn a_fault_of_the_store_or_a_prune_is_no_damage() {
    let repository = TestRepository::new();
    let root = repository.snapshot(vec![repository.file("a", &["rows"])]);
    let index = repository.top.path().join("index").join("0".repeat(64));
    fs::create_dir(index.parent().unwrap()).unwrap();
    fs::write(&index, "damaged").unwrap();
    let reader = repository.reader();
    assert_eq!(restore(&reader, root, false).unwrap().1.count, 0);
    let fails_with = |why: &str| {
        for allow in [false, true] {
            let error = restore(&reader, root, allow).unwrap_err();
            assert!(!is_damage(&error) && error.to_string().contains(why), "{error}");
        }
    };
    let pack = repository.pack_of(b"rows");
    fs::remove_file(&pack).unwrap();
    fs::create_dir(&pack).unwrap();
    fails_with("can't read data/");
    fs::remove_dir(&pack).unwrap();
    fs::remove_file(index).unwrap();
    fails_with("pruned");
    fs::remove_file(repository.top.path().join("config")).unwrap();
    fails_with("is mounted");
}

#[test]
fn the_list_is_bounded_and_a_long_path_is_no_damage() {
    let repository = TestRepository::new();
    let long = |number: u32| repository.file(&format!("{number:05000}"), &[]);
    let root = repository.snapshot((0..60).map(long).collect());
    let error = restore(&repository.reader(), root, false).unwrap_err();
    assert!(!is_damage(&error) && error.to_string().contains("too long"), "{error}");
    let unread = restore(&repository.reader(), root, true).unwrap().1;
    assert_eq!((unread.count, unread.paths.len(), unread.paths[0].len()), (60, 50, 256));
}

#[test]
fn no_name_leads_out_of_the_directory() {
    let accepts = |name: &str, kind: NodeType, has_files: bool| {
        let mut node = Node::new_node(name.as_ref(), kind, Default::default());
        node.subtree = has_files.then(Default::default);
        is_safe("v/link".as_ref(), &Path::new("v").join(name), &node)
    };
    assert!(accepts("next", NodeType::Dir, true) && accepts("x\n..", NodeType::File, false));
    for name in ["", ".", "..", "/z", "z/", "z/../..", "link/z", "link", "before"] {
        assert!(!accepts(name, NodeType::Dir, true), "{name}");
    }
    assert!(!accepts("next", NodeType::from_link("/".as_ref()), true));
}
