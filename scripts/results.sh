# shellcheck shell=bash disable=SC2034 # variables are used by the scripts that source this
# The record of the checks that CI does not run. Source it after lib.sh; never run it.

RESULTS=tests/release/results
# The slow suites that a release has to pass. Those of a lane run one after the other.
FIRST_LANE=(ship one-host mesos-site)
SECOND_LANE=(backups volume-moves)
GATE=(package install footprint upgrade long "${FIRST_LANE[@]}" "${SECOND_LANE[@]}")

is_in_gate() { [[ " ${GATE[*]} " == *" $1 "* ]]; }

# record STAGE RESULT SECONDS COMMIT [HASH_OF_THE_PROGRAM HASH_OF_ITS_FILES] : a stage keeps the line
# of its last pass, and after it that of a later run.
record() (
  exec 7<"${RESULTS%/*}"
  flock 7
  touch "$RESULTS"
  {
    awk -v stage="$1" -v result="$2" '$1 != stage || ($2 == "passed" && result != "passed")' "$RESULTS"
    printf '%-24s %-11s %6s  %s  %s  %s  %s\n' "$1" "$2" "$3s" "$(date -u +%F)" "$4" "${5:--}" "${6:--}"
  } | LC_ALL=C sort --stable --key 1b,1 >"$RESULTS.new"
  mv "$RESULTS.new" "$RESULTS"
)
