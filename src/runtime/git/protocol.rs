//! The requests and responses of `git-upload-pack` in protocol versions 2 and 0, without I/O.

use std::collections::BTreeMap;

use crate::error::short_text;
use crate::object::split_at_byte;
use crate::{GitError, ObjectId};

/// Commits by the full names of their references.
pub type References = BTreeMap<String, ObjectId>;

pub(crate) const FLUSH: &str = "0000";
pub(crate) const DELIMITER: &str = "0001";
pub(crate) const ADVERTISEMENT_TYPE: &str = "application/x-git-upload-pack-advertisement";
const TRUNCATED: GitError = GitError::Invalid("the response is truncated");

/// Requested in version 0, if offered. Azure DevOps refuses clients without `multi_ack`, which
/// changes nothing for one that has no objects; Dulwich those without `thin-pack`, likewise.
const CAPABILITIES: [&str; 8] = [
    "multi_ack_detailed",
    "multi_ack",
    "side-band-64k",
    "thin-pack",
    "ofs-delta",
    "shallow",
    "no-progress",
    "filter",
];

/// A commit to fetch.
pub(crate) struct CommitFetch {
    pub(crate) id: ObjectId,
    /// Larger files are not needed.
    pub(crate) file_bytes_max: Option<usize>,
    /// Whether the server was asked to leave those out.
    pub(crate) is_filtered: bool,
}

impl CommitFetch {
    pub(crate) fn all_files(id: ObjectId) -> Self {
        Self { id, file_bytes_max: None, is_filtered: false }
    }
}

/// A line as a packet.
pub(crate) fn packet(line: &str) -> String {
    format!("{:04x}{line}\n", line.len() + 5)
}

/// The size of what follows a packet's header; none for a flush.
pub(crate) fn payload_size(header: &[u8]) -> Result<Option<usize>, GitError> {
    let mut size = [0; 2];
    hex::decode_to_slice(header, &mut size).map_err(|_| GitError::Invalid("malformed packet"))?;
    let size = usize::from(u16::from_be_bytes(size));
    Ok((size > 0).then_some(size.saturating_sub(4)))
}

/// The next payload; empty for a delimiter, none for a flush.
pub(crate) fn next_packet<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, GitError> {
    let Some(size) = payload_size(rest.split_off(..4).ok_or(TRUNCATED)?)? else { return Ok(None) };
    let payload = rest.split_off(..size).ok_or(TRUNCATED)?;
    match payload {
        [b'E', b'R', b'R', b' ', why @ ..] | [3, why @ ..] => {
            Err(GitError::Refused(short_text(why)))
        }
        _ => Ok(Some(payload)),
    }
}

/// What a server supports.
#[derive(Debug, Clone, Default)]
pub struct ServerCapabilities {
    pub(crate) is_version_2: bool,
    offered: [bool; CAPABILITIES.len()],
}

impl ServerCapabilities {
    /// Reads a server's first response. In version 0, that has the references too.
    ///
    /// # Errors
    /// It is malformed, or of a server or repository that can't be used.
    pub fn parse(mut rest: &[u8], prefixes: &[String]) -> Result<(Self, References), GitError> {
        if rest.get(4..).is_some_and(|line| line.starts_with(b"# service=")) {
            while next_packet(&mut rest)?.is_some() {}
        }
        let mut server = Self::default();
        let mut references = References::new();
        while let Some(line) = next_packet(&mut rest)? {
            let line = line.trim_ascii_end();
            if line == b"version 2" {
                server.is_version_2 = true;
            } else if server.is_version_2 {
                server.add(line.strip_prefix(b"fetch=").unwrap_or(line))?;
            } else if line != b"version 1" && !line.starts_with(b"shallow ") {
                let (reference, words) = split_at_byte(line, 0);
                server.add(words)?;
                add_reference(&mut references, reference, prefixes)?;
            }
        }
        Ok((server, references))
    }

    fn add(&mut self, words: &[u8]) -> Result<(), GitError> {
        for word in words.split(|byte| *byte == b' ') {
            if word.strip_prefix(b"object-format=").is_some_and(|format| format != b"sha1") {
                let why = "the repository's object format is not supported; use one with SHA-1";
                return Err(GitError::Settings(why.to_owned()));
            }
            if let Some(at) = CAPABILITIES.iter().position(|name| name.as_bytes() == word) {
                self.offered[at] = true;
            }
        }
        Ok(())
    }

    /// Asks for a commit without its history, and sets `is_filtered`.
    pub(crate) fn fetch_request(&self, wanted: &mut CommitFetch) -> Result<String, GitError> {
        let offered = CAPABILITIES.into_iter().zip(self.offered).filter(|(_, has)| *has);
        let mut offered: Vec<&str> = offered.map(|(name, _)| name).collect();
        let has_side_band = self.is_version_2 || offered.contains(&"side-band-64k");
        if !has_side_band || !offered.contains(&"shallow") {
            let why = "the Git server lacks the capability shallow or side-band-64k; upgrade it";
            return Err(GitError::Settings(why.to_owned()));
        }
        let max = if offered.contains(&"filter") { wanted.file_bytes_max } else { None };
        wanted.is_filtered = max.is_some();
        // The limit is the smallest size that is left out.
        let filter = max.map(|max| packet(&format!("filter blob:limit={}", max + 1)));
        let id = wanted.id;
        let filter = filter.unwrap_or_default();
        let done = packet("done");
        if self.is_version_2 {
            let want = format!("want {id}");
            let lines =
                ["ofs-delta", "no-progress", "deepen 1", want.as_str()].map(packet).concat();
            return Ok(command("fetch", &format!("{lines}{filter}{done}")));
        }
        offered.retain(|name| *name != "filter" || max.is_some());
        let want = packet(&format!("want {id} {}", offered.join(" ")));
        Ok(format!("{want}{}{filter}{FLUSH}{done}", packet("deepen 1")))
    }
}

fn command(name: &str, arguments: &str) -> String {
    let first = packet(&format!("command={name}"));
    format!("{first}{DELIMITER}{arguments}{FLUSH}")
}

/// Asks a server of version 2 for references.
pub(crate) fn list_request(prefixes: &[String]) -> String {
    let mut arguments = packet("peel");
    arguments.extend(prefixes.iter().map(|prefix| packet(&format!("ref-prefix {prefix}"))));
    command("ls-refs", &arguments)
}

/// Reads the response to `ls-refs`. Servers may ignore the prefixes.
///
/// # Errors
/// It is malformed or truncated, which must not be taken for deleted branches.
pub fn parse_references(mut rest: &[u8], prefixes: &[String]) -> Result<References, GitError> {
    let mut references = References::new();
    while let Some(line) = next_packet(&mut rest)? {
        add_reference(&mut references, line.trim_ascii_end(), prefixes)?;
    }
    Ok(references)
}

fn add_reference(all: &mut References, line: &[u8], prefixes: &[String]) -> Result<(), GitError> {
    let mut words = line.split(|byte| *byte == b' ');
    let id = words.next().unwrap_or_default();
    let name = words.next().unwrap_or_default();
    let id =
        ObjectId::from_hex(words.find_map(|word| word.strip_prefix(b"peeled:")).unwrap_or(id))?;
    // In version 0, the commit of an annotated tag follows it under this name.
    let name = String::from_utf8_lossy(name.strip_suffix(b"^{}").unwrap_or(name));
    let is_wanted =
        prefixes.is_empty() || prefixes.iter().any(|one| name.starts_with(one.as_str()));
    // An empty repository advertises the ID zero.
    if is_wanted && id.0 != [0; 20] && !name.contains(char::is_control) {
        all.insert(name.into_owned(), id);
    }
    Ok(())
}

/// The pack in the response to a fetch: band 1, with which no line of text begins.
///
/// # Errors
/// It is truncated, or has the server's error.
pub fn extract_pack(mut rest: &[u8]) -> Result<Vec<u8>, GitError> {
    let mut pack = Vec::with_capacity(rest.len());
    loop {
        match next_packet(&mut rest)? {
            Some([1, data @ ..]) => pack.extend_from_slice(data),
            None if !pack.is_empty() => return Ok(pack),
            _ => {}
        }
    }
}
