//! Seals and opens secrets, and keeps the keyrings of all servers in sync.
//!
//! Keys travel between servers only, never through the log: an old keyring must not open what a
//! newer key has sealed. The state names a key once a majority has it on disk; the other servers
//! request it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use zeroize::Zeroizing;

use crate::auth::join::JoinError;
use crate::auth::keyring::{Keyring, KeyringError, key_name};
use crate::auth::keys::KeyStore;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, Consistency, ProposeError, ReadError, View};
use crate::model::access::KeyId;
use crate::model::configuration::secret::{SecretId, SecretVersion};
use crate::model::nodes::pool::PoolProvider;
use crate::model::servers::Server;
use crate::model::values::raw_bytes::RawBytes;
use crate::net::MemberClient;
use crate::rpc::v1::ExchangedKeys;
use crate::rpc::v1::secrets_client::SecretsClient;
use crate::state::alerts::notifications::NotificationChange;
use crate::state::backups::BackupAction;
use crate::state::configuration::secrets::{Resealed, SecretChange};
use crate::state::nodes::pools::PoolChange;
use crate::state::sources::SourceAction;
use crate::state::{Command, Rejected, RejectedCode};

/// Timeout of an exchange with another server.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before a missing key is requested again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Attempts at a write that conflicts with others.
const ATTEMPTS: usize = 10;
/// Keys of versions in one entry of the log.
const RESEAL_BATCH_SIZE: usize = 1000;

/// Why a secret can't be sealed or opened.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// The state refuses it, or the cluster has no leader.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The state can't be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// No server that answers has a key.
    #[error(
        "key {0} of the keyring is on no server that answers; start the other servers, or restore \
         the keyring's file and restart this one: orch help secrets"
    )]
    Missing(String),
    /// A new key would not survive the loss of a server.
    #[error("the keys have reached only {0} of {1} servers; start the others, and try again")]
    Minority(usize, usize),
    /// The keyring's file can't be written.
    #[error(transparent)]
    File(#[from] JoinError),
    /// The ciphertext is damaged.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
}

impl From<Rejected> for VaultError {
    fn from(rejected: Rejected) -> Self {
        ProposeError::Rejected(rejected).into()
    }
}

/// The result of a write.
#[derive(Debug, Clone, Copy)]
pub struct WriteResult {
    /// The version that has the value.
    pub version: u64,
    /// Whether it is a new one.
    pub changed: bool,
}

/// A server's access to secrets. Clones share it.
#[derive(Debug, Clone)]
pub struct Vault {
    consensus: Consensus,
    keys: Arc<KeyStore>,
}

fn is_conflict<T>(result: &Result<T, VaultError>) -> bool {
    matches!(result, Err(VaultError::Propose(ProposeError::Rejected(why)))
        if why.code == RejectedCode::Conflict)
}

/// Gets the keys that the state names.
#[derive(Debug)]
pub struct KeyLoader(pub Vault);

impl Controller for KeyLoader {
    const NAME: &'static str = "keyring";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut event_views = self.0.consensus.event_views();
            let mut known = Vec::new();
            let mut warned = false;
            loop {
                let named = event_views.borrow_and_update().state.secrets().keys().to_vec();
                if named != known {
                    if let Err(error) = self.0.load_keys(&named).await {
                        if !std::mem::replace(&mut warned, true) {
                            tracing::warn!("secrets can't be opened: {error}");
                        }
                        context.failed(format_args!("secrets can't be opened: {error}"));
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                    (known, warned) = (named, false);
                    context.recovered();
                }
                if event_views.changed().await.is_err() {
                    return Ok(());
                }
            }
        })
    }
}

impl Vault {
    /// With the keyring of this server.
    pub fn new(consensus: Consensus, keys: Arc<KeyStore>) -> Self {
        Self { consensus, keys }
    }

    /// The state whose secrets it opens.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// The keys that this server has now.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.keys.keyring()
    }

    async fn load_keys(&self, named: &[KeyId]) -> Result<(), VaultError> {
        let keyring = self.keyring_with(named).await?;
        match named.first().filter(|first| keyring.ids().first() != Some(first)) {
            Some(&first) => self.on_disk(move |keys| keys.seal_with(&first)).await,
            None => Ok(()),
        }
    }

    /// The keyring with these keys; missing ones are requested from other servers.
    ///
    /// # Errors
    /// No server that answers has one of them.
    pub async fn keyring_with(&self, needed: &[KeyId]) -> Result<Arc<Keyring>, VaultError> {
        let missing = || needed.iter().find(|id| !self.keyring().has(id));
        if missing().is_some() {
            self.exchange().await;
        }
        missing().map_or_else(|| Ok(self.keyring()), |id| Err(VaultError::Missing(key_name(id))))
    }

    /// Adds keys to this server's keyring.
    pub(crate) async fn add(&self, other: Keyring) -> Result<(), VaultError> {
        self.on_disk(move |keys| keys.add(&other)).await
    }

    async fn on_disk(
        &self,
        change: impl FnOnce(&KeyStore) -> Result<(), JoinError> + Send + 'static,
    ) -> Result<(), VaultError> {
        let keys = self.keys.clone();
        let done = self.consensus.env().offload.run(move || change(&keys)).await;
        Ok(done.map_err(|_| KeyringError::Damaged)??)
    }

    /// Gives all servers this one's keys, and takes theirs. Returns how many have them, and how many
    /// there are.
    async fn exchange(&self) -> (usize, usize) {
        let me = self.consensus.me().id;
        let servers = self.consensus.members();
        let others = servers.iter().filter(|server| server.id != me).map(async |server| {
            let done = tokio::time::timeout(EXCHANGE_TIMEOUT, self.exchange_with(server)).await;
            let done = done.unwrap_or_else(|_| Err("timed out".into()));
            done.inspect_err(|error| tracing::debug!(%server.name, error, "can't exchange keys"))
        });
        (1 + join_all(others).await.iter().flatten().count(), servers.len().max(1))
    }

    async fn exchange_with(
        &self,
        server: &Server,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let members = MemberClient::new(&self.consensus.env().members, EXCHANGE_TIMEOUT);
        let channel = members.connect(&server.rpc_addr).await?;
        let theirs = SecretsClient::new(channel).exchange(self.keys_to_exchange()).await?;
        Ok(self.add(keyring_of(theirs.get_ref())?).await?)
    }

    /// This server's keys for another one.
    pub(crate) fn keys_to_exchange(&self) -> ExchangedKeys {
        let keyring = self.keyring();
        let text = (!keyring.ids().is_empty()).then(|| keyring.to_text().as_bytes().to_vec());
        ExchangedKeys { keyring: text.unwrap_or_default().into() }
    }

    async fn newest(&self) -> Result<View, VaultError> {
        Ok(self.consensus.read(Consistency::Linearizable).await?)
    }

    async fn propose(&self, change: SecretChange) -> Result<(), VaultError> {
        self.consensus.propose(Command::from(change).into()).await?;
        Ok(())
    }

    /// Adds keys, stores all on a majority, and names them in the state; `first` becomes the
    /// sealing key. `after` are the keys that the state has named so far.
    async fn publish(
        &self,
        new: Keyring,
        first: Option<KeyId>,
        after: &[KeyId],
    ) -> Result<(), VaultError> {
        self.add(new).await?;
        let mut ids = self.keyring().ids();
        let (reached, all) = self.exchange().await;
        if reached <= all / 2 {
            return Err(VaultError::Minority(reached, all));
        }
        ids.sort_by_key(|id| Some(*id) != first);
        self.propose(SecretChange::Keys { ids, after: after.to_vec() }).await
    }

    /// The keyring whose first key is the one that the state names; the first call makes it.
    async fn sealing(&self, view: &View) -> Result<Keyring, VaultError> {
        let first = match view.state.secrets().keys().first() {
            Some(first) => *first,
            None => {
                let own = self.keyring();
                let new = if own.ids().is_empty() { Keyring::create()? } else { (*own).clone() };
                let first = new.ids().first().copied();
                self.publish(new, first, &[]).await?;
                first.unwrap_or_default()
            }
        };
        let mut keyring = (*self.keyring_with(&[first]).await?).clone();
        keyring.seal_with(&first)?;
        Ok(keyring)
    }

    /// The keyring that seals now, of which the state knows.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub async fn current(&self) -> Result<Keyring, VaultError> {
        let first = self.sealing(&self.newest().await?).await;
        // Another server has made the first key at the same time.
        if is_conflict(&first) { self.sealing(&self.newest().await?).await } else { first }
    }

    /// Adds the keys of another cluster, so that its snapshots open here.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub async fn adopt(&self, other: Keyring) -> Result<(), VaultError> {
        let first = self.current().await?.ids().first().copied();
        let named = self.newest().await?.state.secrets().keys().to_vec();
        self.keyring_with(&named).await?;
        if other.ids().iter().all(|id| named.contains(id)) {
            return Ok(());
        }
        self.publish(other, named.first().copied().or(first), &named).await
    }

    /// The value of a version.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub async fn open(
        &self,
        id: &SecretId,
        version: &SecretVersion,
    ) -> Result<Zeroizing<Vec<u8>>, VaultError> {
        Ok(self.keyring_with(&[version.sealed_by()]).await?.open_secret(id, version)?)
    }

    /// Writes a value, unless it is the newest one already. With `only_new`, a secret that exists is
    /// refused.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub async fn put(
        &self,
        id: &SecretId,
        value: &[u8],
        by: &str,
        only_new: bool,
    ) -> Result<WriteResult, VaultError> {
        for _ in 1..ATTEMPTS {
            let written = self.try_put(id, value, by, only_new).await;
            if !is_conflict(&written) {
                return written;
            }
        }
        self.try_put(id, value, by, only_new).await
    }

    async fn try_put(
        &self,
        id: &SecretId,
        value: &[u8],
        by: &str,
        only_new: bool,
    ) -> Result<WriteResult, VaultError> {
        let view = self.newest().await?;
        let secrets = view.state.secrets();
        if only_new && secrets.get(id).is_some() {
            return Err(ProposeError::Rejected(Rejected::exists("secret", id)).into());
        }
        let Some(version) = self.seal_next(&view, id, value, by).await? else {
            let version = secrets.newest(id).map_or(0, |last| last.version);
            return Ok(WriteResult { version, changed: false });
        };
        let number = version.version;
        self.propose(SecretChange::Put { id: id.clone(), version }).await?;
        Ok(WriteResult { version: number, changed: true })
    }

    /// The version that [`Self::put`] would add now, for a trial; none if the secret has that value.
    ///
    /// # Errors
    /// As for `put`.
    pub async fn next_version(
        &self,
        id: &SecretId,
        value: &[u8],
        by: &str,
    ) -> Result<Option<SecretVersion>, VaultError> {
        self.seal_next(&self.newest().await?, id, value, by).await
    }

    async fn seal_next(
        &self,
        view: &View,
        id: &SecretId,
        value: &[u8],
        by: &str,
    ) -> Result<Option<SecretVersion>, VaultError> {
        let secrets = view.state.secrets();
        // A user's write makes a preview's copy the user's own, also with the same value.
        if let Ok(last) = secrets.newest(id)
            && (last.by == by || !last.by.starts_with("source:"))
            && self.open(id, last).await?.as_slice() == value
        {
            return Ok(None);
        }
        let last = secrets.get(id).and_then(|versions| versions.back());
        let version = view.state.number_after(last.map_or(0, |last| last.version));
        let (key, data) = self.sealing(view).await?.seal_secret(id, version, value)?;
        Ok(Some(SecretVersion { version, at: Default::default(), by: by.to_owned(), key, data }))
    }

    /// Reseals all that is sealed with a new key; returns it, and the number of versions.
    /// With `forget`, keys that no server has are dropped.
    ///
    /// # Errors
    /// See [`VaultError`]. Another call completes it.
    pub async fn rekey(&self, forget: bool) -> Result<(KeyId, usize), VaultError> {
        let named = self.newest().await?.state.secrets().keys().to_vec();
        match self.keyring_with(&named).await {
            Err(VaultError::Missing(_)) if forget => {}
            other => drop(other?),
        }
        let new = Keyring::create()?;
        let first = new.ids().first().copied();
        self.publish(new, first, &named).await?;
        // From here on, nothing is written with an older key.
        let view = self.newest().await?;
        let keyring = self.sealing(&view).await?;
        let secrets = view.state.secrets();
        let mut keys = Vec::new();
        for (id, versions) in secrets.all() {
            for version in versions.iter().filter(|version| !secrets.is_lost(version)) {
                let from = version.key.clone();
                let to = keyring.reseal(id, version)?;
                keys.push(Resealed { id: id.clone(), from, to });
            }
        }
        for keys in keys.chunks(RESEAL_BATCH_SIZE) {
            self.propose(SecretChange::Reseal { keys: keys.to_vec() }).await?;
        }
        let queues: Vec<_> = view.state.notifications().queues().cloned().collect();
        for queue in queues {
            let id = queue.receiver.id.clone();
            let from = queue.receiver.sealed.clone();
            // One that is lost with its key is listed as failing.
            let Ok(plain) = keyring.open(&id.purpose(), &from.0) else { continue };
            let to = RawBytes(keyring.seal(&id.purpose(), &plain)?);
            let command = Command::from(NotificationChange::Reseal(id, from, to));
            self.consensus.propose(command.into()).await?;
        }
        let pools: Vec<_> = view.state.pools().all().map(|pool| pool.spec.clone()).collect();
        for pool in pools {
            let PoolProvider::Webhook { sealed, .. } = pool.provider else { continue };
            let Ok(plain) = keyring.open(&pool.name.purpose(), &sealed.0) else { continue };
            let to = RawBytes(keyring.seal(&pool.name.purpose(), &plain)?);
            let command = Command::from(PoolChange::Reseal(pool.name, sealed, to));
            self.consensus.propose(command.into()).await?;
        }
        let sources: Vec<_> = view.state.sources().all().collect();
        for (id, source) in sources {
            let Some(sealed) = source.hook.clone() else { continue };
            let Ok(plain) = keyring.open(&id.purpose(), &sealed.0) else { continue };
            let to = RawBytes(keyring.seal(&id.purpose(), &plain)?);
            self.consensus.propose(SourceAction::Reseal(sealed, to).on(id).into()).await?;
        }
        for plan in Vec::from_iter(view.state.backup_plans().all()) {
            let Ok(plain) = keyring.open(&plan.id.purpose(), &plan.sealed.0) else { continue };
            let to = RawBytes(keyring.seal(&plan.id.purpose(), &plain)?);
            let command = BackupAction::Reseal(plan.sealed.clone(), to).on(&plan.id);
            self.consensus.propose(command.into()).await?;
        }
        Ok((first.unwrap_or_default(), keys.len()))
    }
}

/// The keys of another server.
pub(crate) fn keyring_of(keys: &ExchangedKeys) -> Result<Keyring, KeyringError> {
    if keys.keyring.is_empty() {
        Ok(Keyring::default())
    } else {
        Keyring::parse(std::str::from_utf8(&keys.keyring).unwrap_or_default())
    }
}
