#!/bin/sh
# Asks a question of this step, and prints the answer. Exits with 1 if there is none.
case $#:$1 in
  @PATTERNS@) ;;
  *) echo 'usage: $ORCH_ASK NAME TEXT, where NAME is one of: @NAMES@' >&2; exit 2 ;;
esac
dir=${0%/*}
number=@FIRST@
umask 022
# Creating the file takes the number, so that questions of several processes queue.
until [ ! -e "$dir/question.$number" ] && (set -C; : >"$dir/question.$number") 2>/dev/null; do
  [ -e "$dir/question.$number" ] || { echo "can't write to $dir" >&2; exit 2; }
  number=$((number + 1))
done
printf '%s\n%s\000' "$1" "$2" >>"$dir/question.$number" || exit 2
until [ -e "$dir/answer.$number" ]; do
  echo >"$dir/heartbeat"
  sleep 0.2 2>/dev/null || sleep 1 || exit 2
done
[ -s "$dir/answer.$number" ] || { echo "question $1 was rejected or not answered" >&2; exit 1; }
while IFS= read -r line; do printf '%s\n' "$line"; done <"$dir/answer.$number"
