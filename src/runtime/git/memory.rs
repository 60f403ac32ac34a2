//! A repository in memory that answers protocol version 2, for benchmarks and the simulation.

use std::collections::BTreeMap;

use crate::protocol::{ADVERTISEMENT_TYPE, DELIMITER, FLUSH, References, next_packet, packet};
use crate::{Checkout, ObjectId, ObjectKind, pack};

/// What fits into a packet after its header and band.
const BAND_BYTES: usize = 65_515;
const FIRST_COMMIT_SECOND: usize = 1_700_000_000;

/// The same calls give the same IDs.
#[derive(Debug, Clone, Default)]
pub struct MemoryRepository {
    references: References,
    packs: BTreeMap<ObjectId, Vec<u8>>,
}

impl MemoryRepository {
    /// Adds a commit to a branch that has exactly these files, each a path and its contents.
    pub fn commit(
        &mut self,
        branch: &str,
        subject: &str,
        files: &[(impl AsRef<str>, impl AsRef<[u8]>)],
    ) -> ObjectId {
        let files: Vec<(&str, &[u8])> =
            files.iter().map(|(path, data)| (path.as_ref(), data.as_ref())).collect();
        let mut objects = NewObjects::default();
        let tree = objects.add_tree(&files);
        let parent = self.references.get(&format!("refs/heads/{branch}"));
        let parent = parent.map(|id| format!("parent {id}\n")).unwrap_or_default();
        let by = format!("Ada <ada@example.com> {} +0000", FIRST_COMMIT_SECOND + self.packs.len());
        let text = format!("tree {tree}\n{parent}author {by}\ncommitter {by}\n\n{subject}\n");
        let id = objects.add(ObjectKind::Commit, text.into_bytes());
        self.packs.insert(id, pack::write(&objects.0.into_values().collect::<Vec<_>>()));
        self.set_branch(branch, Some(id));
        id
    }

    /// Creates or moves a branch, or deletes it.
    pub fn set_branch(&mut self, branch: &str, commit: Option<ObjectId>) {
        let name = format!("refs/heads/{branch}");
        match commit {
            Some(id) => self.references.insert(name, id),
            None => self.references.remove(&name),
        };
    }

    /// What a client would fetch.
    pub fn checkout(&self, id: ObjectId) -> Option<Checkout> {
        Checkout::from_pack(self.packs.get(&id)?, id).ok()
    }

    /// The content type and body for the body of an HTTP request, which is empty for a GET.
    pub fn answer(&self, mut request: &[u8]) -> (&'static str, Vec<u8>) {
        if request.is_empty() {
            let lines = ["version 2", "ls-refs", "fetch=shallow"].map(packet).concat();
            return (ADVERTISEMENT_TYPE, (lines + FLUSH).into_bytes());
        }
        let mut lines = std::iter::from_fn(|| next_packet(&mut request).ok().flatten());
        let mut body = Vec::new();
        if let Some(want) = lines.find_map(|line| line.strip_prefix(b"want ")) {
            let id = ObjectId::from_hex(want.trim_ascii_end()).ok();
            if let Some((id, pack)) = id.and_then(|id| self.packs.get_key_value(&id)) {
                let shallow = packet("shallow-info") + &packet(&format!("shallow {id}"));
                body.extend((shallow + DELIMITER + &packet("packfile")).bytes());
                for chunk in pack.chunks(BAND_BYTES) {
                    body.extend(format!("{:04x}\x01", chunk.len() + 5).bytes());
                    body.extend_from_slice(chunk);
                }
            } else {
                body.extend(packet("ERR upload-pack: not our ref").bytes());
            }
        } else {
            if let Some(id) = self.references.get("refs/heads/main") {
                body.extend(packet(&format!("{id} HEAD")).bytes());
            }
            for (name, id) in &self.references {
                body.extend(packet(&format!("{id} {name}")).bytes());
            }
        }
        body.extend(FLUSH.bytes());
        ("application/x-git-upload-pack-result", body)
    }
}

#[derive(Default)]
struct NewObjects(BTreeMap<ObjectId, (ObjectKind, Vec<u8>)>);

impl NewObjects {
    fn add(&mut self, kind: ObjectKind, data: Vec<u8>) -> ObjectId {
        let id = ObjectId::of(kind, &data);
        self.0.insert(id, (kind, data));
        id
    }

    fn add_tree(&mut self, files: &[(&str, &[u8])]) -> ObjectId {
        // Git sorts a directory as if its name ended with a slash.
        let mut entries: BTreeMap<&str, Vec<(&str, &[u8])>> = BTreeMap::new();
        for &(path, data) in files {
            let (name, rest) = path.split_at(path.find('/').map_or(path.len(), |at| at + 1));
            entries.entry(name).or_default().push((rest, data));
        }
        let mut tree = Vec::new();
        for (name, below) in entries {
            let (mode, name, id) = match name.strip_suffix('/') {
                Some(name) => ("40000", name, self.add_tree(&below)),
                None => ("100644", name, self.add(ObjectKind::Blob, below[0].1.to_vec())),
            };
            tree.extend(format!("{mode} {name}\0").bytes().chain(id.0));
        }
        self.add(ObjectKind::Tree, tree)
    }
}
