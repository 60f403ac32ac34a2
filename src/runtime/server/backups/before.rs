//! Runs the command that precedes a backup in the replicas of a job.

use crate::model::backups::BackupPlan;
use crate::model::jobs::allocation::AllocStatus;
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::model::values::validate::may_have_pipe;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{ExecRequest, SessionRequest};
use crate::state::State;
use crate::{AgentCall, AgentCallError, SessionOpener};

/// With `pipefail`, `pg_dump | gzip` fails with its first part. Debian's `sh` may lack that option.
/// Without it, a command with a pipe is refused: its exit code would prove nothing.
///
/// The command kills itself when its input ends with the session, since an agent can't do that if
/// it was killed, or does not see the processes of containers.
const STRICT_SHELL: &str = r#"
exec 3<&0 </dev/null
strict='sh -e' unchecked_pipe=$2
for shell in sh bash; do
  $shell -o pipefail -c : 2>/dev/null && strict="$shell -e -o pipefail" unchecked_pipe= && break
done
if [ -n "$unchecked_pipe" ]; then
  echo 'the command has a pipe, but this sh has no pipefail to notice its failure;' \
    'install bash, or write to a file in place of the pipe' >&2
  exit 126
fi
{ read -r line <&3; kill -KILL -$$; } >/dev/null 2>&1 &
watcher=$!
$strict -c "$1" 3<&-
code=$?
exec 2>/dev/null
kill -KILL $watcher
wait $watcher
exit $code"#;
/// The end of the error output that is reported.
const OUTPUT_BYTES: usize = 300;

/// Why the command has not succeeded in every replica.
#[derive(Debug, thiserror::Error)]
pub(super) enum BeforeCommandError {
    #[error("a replica is not running; see: orch status {0}")]
    NotRunning(JobId),
    /// `remove` is the command that removes the job's command.
    #[error("the job is stopped or does not exist; start it, or remove its command: {remove}")]
    Stopped { remove: String },
    #[error("timed out after {0}; check the job, or raise --before-timeout")]
    Timeout(Millis),
    #[error("{}", exit_message(*code, node, output))]
    Exited { code: i32, node: String, output: String },
    #[error(transparent)]
    Agent(#[from] AgentCallError),
}

fn exit_message(code: i32, node: &str, output: &str) -> String {
    let message = format!("exit code {code} on {node}: {output}");
    message.trim_end_matches([':', ' ', '\n']).to_owned()
}

/// One for the first task with a volume of each replica. Without the command, its last dump would be
/// saved as if it were new.
pub(super) fn requests(
    state: &State,
    plan: &BackupPlan,
    job: &JobId,
) -> Result<Vec<SessionRequest>, BeforeCommandError> {
    let command = plan.spec.before.get(job).map_or("", String::as_str);
    let pipe = if may_have_pipe(command) { "pipe" } else { "" };
    let running = state.live_of(job).filter(|alloc| alloc.status == AllocStatus::Running);
    let all = Vec::from_iter(running.filter_map(|alloc| {
        let task = state.spec_of(alloc)?.tasks.iter().min_by_key(|task| task.volumes.is_empty())?;
        let command = ["sh", "-c", STRICT_SHELL, "sh", command, pipe].map(str::to_owned).into();
        Some(SessionRequest {
            node: alloc.node.to_string(),
            alloc: alloc.id.0,
            task: task.name.to_string(),
            kind: Some(Kind::Exec(ExecRequest { command, stdin: true, ..ExecRequest::default() })),
            fence: None,
        })
    }));
    if all.is_empty() && !state.job(job).is_some_and(|job| job.active()) {
        let remove = format!("{} --before {job}=", plan.id.command("put"));
        return Err(BeforeCommandError::Stopped { remove });
    }
    if all.len() < state.job(job).map_or(1, |job| job.replicas().max(1)) as usize {
        return Err(BeforeCommandError::NotRunning(job.clone()));
    }
    Ok(all)
}

/// Runs it in one replica after the other. A command that exceeds the limit is killed.
pub(super) async fn run(
    agents: &dyn SessionOpener,
    requests: Vec<SessionRequest>,
    limit: Option<Millis>,
) -> Result<(), BeforeCommandError> {
    let all = async {
        for request in requests {
            run_in_replica(agents, request).await?;
        }
        Ok::<_, BeforeCommandError>(())
    };
    let Some(limit) = limit else { return all.await };
    let ended = tokio::time::timeout(limit.as_duration(), all).await;
    ended.map_err(|_| BeforeCommandError::Timeout(limit))?
}

async fn run_in_replica(
    agents: &dyn SessionOpener,
    request: SessionRequest,
) -> Result<(), BeforeCommandError> {
    let node = request.node.clone();
    let mut call = AgentCall::open(agents, request).await?;
    let mut output = Vec::new();
    loop {
        match call.next_frame().await? {
            Frame::Stderr(chunk) => {
                output.extend(chunk);
                output.drain(..output.len().saturating_sub(OUTPUT_BYTES));
            }
            Frame::Exit(exit) if exit.code == 0 => return Ok(()),
            Frame::Exit(exit) => {
                let output = String::from_utf8_lossy(&output).into_owned();
                return Err(BeforeCommandError::Exited { code: exit.code, node, output });
            }
            _ => {}
        }
    }
}
