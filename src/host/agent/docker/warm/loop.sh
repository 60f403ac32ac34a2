# The first process of a warm container: runs each line of the pipe `command` as one step.
# Anywhere else, `kill -1` would reach processes that are not the step's.
[ $$ = 1 ] || exit 125
orch_newline='
'
# Open in both directions, so that the pipes outlast the agent. The last one means "ready".
exec 6<>/run/orch-warm/stderr 5<>/run/orch-warm/stdout 4<>/run/orch-warm/done
exec 3<>/run/orch-warm/command
while :; do
  # In a subshell, so that nothing of a step's environment stays in this process.
  (
    IFS= read -r orch_line <&3 || exit 125
    exec >/run/orch-warm/stdout 2>/run/orch-warm/stderr 3>&- 4>&- 5>&- 6>&-
    eval "$orch_line"
  ) || exit
  orch_round=0
  while set -- /proc/[0-9]*; [ $# != 1 ]; do
    # A process that can't be killed from here ends with the container.
    [ $((orch_round += 1)) -lt 500 ] || exit 0
    kill -9 -1 2>/dev/null
    # Waiting for a child also reaps the others.
    (:)
  done
  echo >&4
done
