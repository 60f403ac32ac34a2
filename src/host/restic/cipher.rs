//! restic's encryption, for the files that are read or written without the library.

use std::io;

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::{Aead as _, Nonce};
use rustic_core::Id;
use rustic_core::repofile::MasterKey;
use serde::de::DeserializeOwned;

const NONCE_BYTES: usize = 16;
/// The first byte of a file that is compressed.
pub(crate) const COMPRESSED: u8 = 2;

/// The name of a blob or a file. `ring` is the faster one on processors without SHA instructions.
pub(crate) fn hash(bytes: &[u8]) -> Id {
    let mut id = [0; 32];
    id.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    Id::new(id)
}

#[derive(Clone)]
pub(crate) struct RepositoryCipher([u8; 64]);

impl RepositoryCipher {
    pub(crate) fn new(MasterKey { mac, encrypt }: MasterKey) -> io::Result<Self> {
        let key = [encrypt, mac.k, mac.r].concat().try_into();
        key.map(Self).map_err(|_| io::Error::other("the repository's key has a wrong length"))
    }

    fn cipher(&self) -> Aes256CtrPoly1305Aes {
        Aes256CtrPoly1305Aes::new(&self.0.into())
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let mut nonce = Nonce::<Aes256CtrPoly1305Aes>::default();
        let random = orch_env::tls::provider().secure_random;
        random.fill(&mut nonce).map_err(|_| io::Error::other("no random numbers"))?;
        let sealed = self.cipher().encrypt(&nonce, plain).map_err(io::Error::other)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// None if the bytes are damaged.
    pub(crate) fn decrypt(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_BYTES>()?;
        self.cipher().decrypt(nonce.into(), sealed).ok()
    }

    /// A lock, an index or a snapshot; none if it is damaged, or expands to more than `max` bytes.
    pub(crate) fn decode<T: DeserializeOwned>(&self, file: &[u8], max: u64) -> Option<T> {
        let mut plain = self.decrypt(file)?;
        if let [COMPRESSED, rest @ ..] = &plain[..] {
            let mut expanded = Vec::new();
            let mut reader = io::Read::take(zstd::Decoder::new(rest).ok()?, max);
            io::copy(&mut reader, &mut expanded).ok()?;
            drop(reader);
            plain = expanded;
        }
        serde_json::from_slice(&plain).ok()
    }
}
