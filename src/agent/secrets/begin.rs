//! Gives a task that starts its secrets: files, environment variables, credentials of its registry.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;

use super::Secrets;
use super::memory::write;
use crate::agent::docker::credentials_in;
use crate::agent::order::{TaskKey, TaskOrder};
use crate::agent::runtime::RuntimeError;
use crate::model::job::{ConfigFile, RegistryAuth, TaskRuntime, TaskSpec};
use crate::model::name::AllocId;
use crate::model::secret::{
    AUTHORITIES_FILE, DIRECTORY, SecretFile, SecretName, TOKEN_FILE, TaskSecrets,
};
use crate::rpc::v1::{JobIdentity, SecretValues};

/// Pause before the servers are asked again.
const AGAIN: Duration = Duration::from_secs(1);
/// In a task's directory: what it reads.
pub(super) const FILES: &str = "files";
/// The last answers of a server, for a restart while none answers.
pub(super) const VALUES: &str = "values";
pub(super) const IDENTITY: &str = "identity";
/// The generation of the order for which the values were asked.
pub(super) const GENERATION: &str = "generation";
/// The environment variables of a process.
const ENVIRONMENT: &str = "environment";

/// Where a runtime finds a task's secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SecretsOrder {
    /// The files on the host, by their path in a container.
    pub files: BTreeMap<String, PathBuf>,
    /// For a process: a JSON file with further environment variables.
    pub environment: Option<PathBuf>,
}

/// The files of a task, each with its target and its path on the host.
pub(super) fn files<'s>(
    secrets: &'s TaskSecrets,
    dir: &Path,
) -> impl Iterator<Item = (&'s str, PathBuf, &'s SecretFile)> {
    secrets.files.iter().enumerate().map(move |(i, (target, file))| {
        // No name of a secret begins with a dot.
        let name = if target.starts_with('/') { format!(".{i}") } else { target.clone() };
        (target.as_str(), dir.join(FILES).join(name), file)
    })
}

pub(super) fn value<'v>(values: &'v SecretValues, name: &SecretName) -> io::Result<&'v [u8]> {
    let found = values.secrets.iter().find(|one| one.name == name.as_str());
    found.map(|one| &one.value[..]).ok_or_else(|| io::Error::other(format!("{name} is missing")))
}

/// A value as text, without the line end that `echo` and editors add.
fn text(values: &SecretValues, name: &SecretName) -> io::Result<String> {
    let text = std::str::from_utf8(value(values, name)?).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| {
        io::Error::other(format!("{name} is not text; take it as a file, under secrets"))
    })?;
    Ok(text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(text).to_owned())
}

/// What was kept of an earlier answer.
pub(super) fn kept<T: Message + Default>(path: &Path) -> Option<T> {
    T::decode(fs::read(path).ok()?.as_slice()).ok()
}

/// An answer, and whether it is new; while no server gives one, what was kept. Without that, it waits
/// for a server.
async fn or_kept<T: Message + Default, F: Future<Output = Result<T, RuntimeError>>>(
    ask: impl Fn() -> F,
    path: &Path,
) -> Result<(T, bool), RuntimeError> {
    let mut is_told = false;
    loop {
        let answer = ask().await;
        let Err(RuntimeError::Unavailable(why)) = &answer else { return Ok((answer?, true)) };
        if let Some(kept) = kept(path) {
            return Ok((kept, false));
        }
        if !std::mem::replace(&mut is_told, true) {
            tracing::warn!("a task is waiting for its secrets: {why}");
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Writes the files of an identity.
pub(super) fn write_identity(dir: &Path, identity: &JobIdentity) -> io::Result<()> {
    write(&dir.join(FILES).join(TOKEN_FILE), identity.token.as_bytes())?;
    write(&dir.join(FILES).join(AUTHORITIES_FILE), identity.authorities.as_bytes())?;
    write(&dir.join(IDENTITY), &identity.encode_to_vec())
}

/// Gives a task the credentials for its registry, if they are in a secret.
fn set_credentials(task: &mut TaskSpec, values: &SecretValues) -> io::Result<()> {
    if let (Some(secret), TaskRuntime::Docker { image, registry, .. }) =
        (&task.options.secrets.registry, &mut task.runtime)
    {
        let (name, text) = (&secret.name, text(values, &secret.name)?);
        *registry = Some(match secret.username.clone() {
            Some(username) => RegistryAuth { username, password: text },
            None => credentials_in(&text, image)
                .map_err(|why| io::Error::other(format!("{name} {why}")))?,
        });
    }
    Ok(())
}

impl Secrets {
    /// Gives a task the credentials for its registry from the secrets of a running allocation.
    pub(crate) async fn add_credentials(
        &self,
        alloc: AllocId,
        task: &mut TaskSpec,
    ) -> Result<(), RuntimeError> {
        if task.options.secrets.registry.is_none() {
            return Ok(());
        }
        let values = self.values(&TaskKey { alloc, task: task.name.clone() }).await?;
        set_credentials(task, &values).map_err(|why| RuntimeError::Failed(format!("secret {why}")))
    }

    /// The order with its secrets.
    pub(crate) async fn begin(&self, mut order: TaskOrder) -> Result<TaskOrder, RuntimeError> {
        let (secrets, dir) = (order.spec.options.secrets.clone(), self.dir(&order.key));
        let (values, is_new) = match secrets.names().next() {
            Some(_) => or_kept(|| self.values(&order.key), &dir.join(VALUES)).await?,
            None => (SecretValues::default(), true),
        };
        let identity = match secrets.identity {
            true => Some(or_kept(|| self.identity(&order.key), &dir.join(IDENTITY)).await?.0),
            false => None,
        };
        let given = self.give(&mut order, &secrets, &values, identity.as_ref());
        let generation = if is_new { order.generation.to_string() } else { String::new() };
        let given = given.and_then(|()| write(&dir.join(GENERATION), generation.as_bytes()));
        given.map_err(|why| RuntimeError::Failed(format!("can't give it its secrets: {why}")))?;
        Ok(order)
    }

    pub(super) fn give(
        &self,
        order: &mut TaskOrder,
        secrets: &TaskSecrets,
        values: &SecretValues,
        identity: Option<&JobIdentity>,
    ) -> io::Result<()> {
        let (dir, process) = (self.dir(&order.key), order.spec.runtime == TaskRuntime::Process);
        self.memory.create(&dir.join(FILES), process)?;
        let inside = if process { dir.join(FILES) } else { PathBuf::from(DIRECTORY) };
        let mut given = SecretsOrder::default();
        let mut hand_over = |target: &str, path: PathBuf, (mode, uid, gid): (u32, u32, u32)| {
            // Its runtime gives those of a process to its user.
            let mode = if process { mode & 0o700 } else { mode };
            if !process && rustix::process::geteuid().is_root() {
                std::os::unix::fs::chown(&path, Some(uid), Some(gid))?;
            }
            fs::set_permissions(&path, Permissions::from_mode(mode))?;
            given.files.insert(inside.join(target).display().to_string(), path);
            io::Result::Ok(())
        };
        for (target, path, file) in files(secrets, &dir) {
            write(&path, value(values, &file.secret.name)?)?;
            hand_over(target, path, (file.mode, file.uid, file.gid))?;
        }
        let mut told = vec![("ORCH_SECRETS", inside.display().to_string())];
        if let Some(identity) = identity {
            write_identity(&dir, identity)?;
            told.push(("ORCH_ADDR", identity.servers.join(",")));
            for (variable, name) in
                [("ORCH_TOKEN_FILE", TOKEN_FILE), ("ORCH_CACERT", AUTHORITIES_FILE)]
            {
                hand_over(name, dir.join(FILES).join(name), (ConfigFile::mode_default(), 0, 0))?;
                if !identity.token.is_empty() {
                    told.push((variable, inside.join(name).display().to_string()));
                }
            }
        }
        for (name, value) in told {
            order.environment.entry(name.to_owned()).or_insert(value);
        }
        let variables = secrets.environment.iter();
        let variables = variables.map(|(key, one)| Ok((key.clone(), text(values, &one.name)?)));
        let variables = variables.collect::<io::Result<BTreeMap<_, _>>>()?;
        if !process {
            order.environment.extend(variables);
        } else if !variables.is_empty() {
            write(&dir.join(ENVIRONMENT), &serde_json::to_vec(&variables)?)?;
            given.environment = Some(dir.join(ENVIRONMENT));
        }
        set_credentials(&mut order.spec, values)?;
        write(&dir.join(VALUES), &values.encode_to_vec())?;
        order.secrets = given;
        Ok(())
    }
}
