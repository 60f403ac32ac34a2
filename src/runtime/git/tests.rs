//! Inputs that the real Git does not produce. `tests/it/git_client.rs` has those that it does.

use crate::ObjectKind::{Blob, Commit, Tree};
use crate::env::Env;
use crate::env::egress::Loopback;
use crate::limits::{GIT_DELTA_DEPTH_MAX, GIT_OBJECTS_MAX, GIT_TREE_DEPTH_MAX};
use crate::memory::MemoryRepository;
use crate::pack::{self, apply_delta, join_entries, write_entry};
use crate::protocol::{
    CommitFetch, ServerCapabilities, extract_pack, list_request, parse_references,
};
use crate::{AllowedSigners, Checkout, Credentials, GitError, ObjectId, Remote, check_url};

/// A commit in which each of `levels` directories has the next under all of these names.
fn nested(names: &[&str], levels: usize, file: &[u8]) -> Result<Checkout, GitError> {
    let mut objects = vec![(Blob, file.to_vec())];
    let mut mode = "100644";
    let mut id = ObjectId::of(Blob, file);
    for _ in 0..levels {
        let mut tree = Vec::new();
        for name in names {
            tree.extend(format!("{mode} {name}\0").bytes().chain(id.0));
        }
        (mode, id) = ("40000", ObjectId::of(Tree, &tree));
        objects.push((Tree, tree));
    }
    let commit = format!("tree {id}\nauthor odd\n\n\x1b[2Jhello\n").into_bytes();
    let id = ObjectId::of(Commit, &commit);
    objects.push((Commit, commit));
    Checkout::from_pack(&pack::write(&objects), id)
}

#[test]
fn trees_are_bounded_and_have_plain_names() {
    let small = nested(&["a", "b"], 2, b"x").unwrap();
    assert_eq!(small.files_below("./b/").unwrap(), ["b/a", "b/b"]);
    assert_eq!(small.commit().subject, " [2Jhello");
    assert!(matches!(nested(&["a", "b"], 40, b""), Err(GitError::TooLarge(GIT_OBJECTS_MAX, _))));
    assert!(matches!(nested(&["a"], 70, b""), Err(GitError::TooLarge(GIT_TREE_DEPTH_MAX, _))));
    let repeated = nested(&["a", "b"], 13, &[0; 1 << 16]);
    assert!(matches!(repeated, Err(GitError::TooLarge(_, "bytes in one commit"))));
    for name in ["..", ".", "", "x/y", ".Git", "a"] {
        assert!(matches!(nested(&["a", name], 1, b""), Err(GitError::Invalid(_))), "{name}");
    }
}

#[test]
fn deltas_are_checked_and_may_precede_their_base() {
    let read = |bytes: &[u8]| pack::read(bytes, &mut Default::default());
    let delta = b"\x05\x04\x91\x01\x03\x01!";
    let entries =
        [write_entry(7, &ObjectId::of(Blob, b"hello").0, delta), write_entry(3, &[], b"hello")];
    assert!(read(&join_entries(&entries)).unwrap().contains_key(&ObjectId::of(Blob, b"ell!")));
    assert_eq!(read(&join_entries(&entries[..1])), Err(GitError::Invalid("a delta has no base")));
    assert!(matches!(apply_delta(b"hello", delta, &mut 3), Err(GitError::TooLarge(..))));
    for wrong in [b"\x05\x03\x91\x04\x03", b"\x05\x02\x91\x01\x03", b"\x04\x03\x91\x01\x03"] {
        assert!(apply_delta(b"hello", wrong, &mut 100).is_err());
    }
    let huge = join_entries(&[b"\xbf\xff\xff\xff\x7f".to_vec()]);
    assert!(matches!(read(&huge), Err(GitError::TooLarge(..))));

    let after = |entry: &[u8]| write_entry(6, &[entry.len() as u8], b"\x05\x05\x90\x05");
    let mut chain = vec![entries[1].clone(), after(&entries[1])];
    let next = after(&chain[1]);
    chain.resize(GIT_DELTA_DEPTH_MAX + 1, next.clone());
    assert!(read(&join_entries(&chain)).is_ok());
    chain.push(next);
    assert!(read(&join_entries(&chain)).is_err());
}

#[test]
fn no_truncated_or_changed_response_is_accepted() {
    let mut repository = MemoryRepository::default();
    let id = repository.commit("main", "one", &[("a/b", "text")]);
    let listed = repository.answer(list_request(&[]).as_bytes()).1;
    assert_eq!(parse_references(&listed, &[]).unwrap()["refs/heads/main"], id);
    assert!((0..listed.len()).all(|end| parse_references(&listed[..end], &[]).is_err()));
    let (server, _) = ServerCapabilities::parse(&repository.answer(b"").1, &[]).unwrap();
    let request = server.fetch_request(&mut CommitFetch::all_files(id)).unwrap();
    let fetched = repository.answer(request.as_bytes()).1;
    assert!((0..fetched.len()).all(|end| extract_pack(&fetched[..end]).is_err()));
    let pack = extract_pack(&fetched).unwrap();
    assert_eq!(Checkout::from_pack(&pack, id).unwrap().read("a/b").unwrap().unwrap(), b"text");
    for at in 0..pack.len() {
        let mut changed = pack.clone();
        changed[at] ^= 1;
        assert!(Checkout::from_pack(&changed, id).is_err(), "{at}");
    }
}

#[test]
fn only_a_filter_excuses_a_missing_file() {
    let tree: Vec<u8> = b"100755 a\0".iter().copied().chain([1; 20]).collect();
    let commit = format!("tree {}\nauthor odd\n\nhello\n", ObjectId::of(Tree, &tree)).into_bytes();
    let id = ObjectId::of(Commit, &commit);
    let pack = pack::write(&[(Tree, tree), (Commit, commit)]);
    assert!(matches!(Checkout::from_pack(&pack, id), Err(GitError::Invalid(_))));
    let checkout = Checkout::from_filtered_pack(&pack, id, Some(9)).unwrap();
    assert!(checkout.is_file("a") && checkout.is_executable("a") && !checkout.is_file(""));
    assert!(checkout.write_tar(std::io::sink()).is_err());
}

#[test]
fn urls_are_https_or_ssh_without_passwords() {
    for url in ["https://org@a.example/_git/r", "git@a.example:o/r.git", "ssh://[::1]:2222/~/r"] {
        assert_eq!(check_url(url), Ok(()), "{url}");
    }
    for url in [
        "https://u:hidden@a.example/r",
        "https://ghp_hidden@a.example/r",
        "https://a.example/r?token=hidden",
        "u:hidden@a.example:r",
        "file:///srv/r",
        "/srv/r",
        "ext::true",
        "git://a.example/r",
        "git@-v:r",
        "git@a.example:--help",
        "ssh://a.example/r%27x",
    ] {
        assert!(!check_url(url).unwrap_err().contains("hidden"), "{url}");
    }
}

#[test]
fn credentials_must_fit_the_url() {
    let key = "-----BEGIN OPENSSH PRIVATE KEY-----\nAA\n-----END OPENSSH PRIVATE KEY-----";
    assert!(Credentials::parse(key.as_bytes()).unwrap_err().to_string().contains("ssh-keyscan"));
    let key = format!("a.example ssh-ed25519 AA\n{key}");
    for (url, secret, fits) in [
        ("https://a.example/r", "token\n", true),
        ("http://a.example/r", "token", false),
        ("git@a.example:r", "token", false),
        ("git@a.example:r", key.as_str(), true),
        ("https://a.example/r", key.as_str(), false),
    ] {
        let credentials = Some(Credentials::parse(secret.as_bytes()).unwrap());
        let remote = Remote::new(&Env::machine(), url, credentials, Loopback::Refused);
        assert_eq!(remote.is_ok(), fits, "{url}");
    }
}

#[test]
fn options_of_signers_are_never_ignored() {
    let key = format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{}", "A".repeat(43));
    for (before, is_valid) in [
        ("", true),
        ("# team\nada", true),
        ("ada namespaces=\"file,git\"", true),
        ("ada namespaces=\"file\"", false),
        ("ada namespaces=\"git,file\",valid-before=\"20200101\"", false),
        ("ada cert-authority", false),
        ("#", false),
    ] {
        assert_eq!(AllowedSigners::parse(&format!("{before} {key}")).is_ok(), is_valid, "{before}");
    }
}
