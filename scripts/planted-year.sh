#!/usr/bin/env bash
# Mutation tests of the year simulation. For each of its checks, the script builds with one bug and
# runs seeds until that check fails. A bug is one edit of a file.
#
#   scripts/planted-year.sh              all
#   scripts/planted-year.sh lost ...     some
set -euo pipefail
cd "$(dirname "$0")/.."
GO=${GO:-go}
SEEDS=60

# check | what is wrong | file | sed command
BUGS='
permission | a host runs a paused association          | node/feature/assignments/due.go    | s/case s.Paused:/case false:/
untrue     | an interrupted association run is in sync | node/feature/assignments/output.go | s/case outcome.State != fleet.Success .. outcome.Skipped:/case outcome.Skipped:/
lost       | a new version forgets an earlier pause    | raftfsm/definitions.go             | s/ slices.Clone(old.Labels),/ nil,/
second     | a voter reboots while another is down     | node/reboot.go                     | s/-len(names) > len(voters)/-len(names) >= len(voters)/
due        | a missed window counts as skipped         | node/command/derive/derive.go      | s/r.decline(fleet.ExecutionMissed,/r.decline(fleet.ExecutionSkipped,/
'

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

build() { # build FILE COMMAND
	sed "$2" "$1" >"$work/changed.go"
	! cmp -s "$1" "$work/changed.go" || { echo "$2 does not change $1" >&2; return 1; }
	printf '{"Replace": {"%s": "%s"}}\n' "$1" "$work/changed.go" >"$work/overlay.json"
	"$GO" test -c -vet=off -trimpath -overlay "$work/overlay.json" -o "$work/test" ./node
}

search() { # search CHECK
	for seed in $(seq "$SEEDS"); do
		FLEET_SEED=$seed FLEET_SEEDS=1 FLEET_SHORTEN=0 "$work/test" -test.run '^TestYear$' >"$work/log" 2>&1 && continue
		if line=$(grep -m 1 -o "VIOLATION $1: .*" "$work/log"); then
			echo "found by seed $seed: ${line:0:160}"
			return
		fi
	done
	echo "NOT FOUND in $SEEDS seeds"
	return 1
}

status=0
while IFS='|' read -r check what file command; do
	check=$(xargs <<<"$check")
	if [ -z "$check" ] || [[ $# -gt 0 && " $* " != *" $check "* ]]; then continue; fi
	printf '%s:\n    ' "$(xargs <<<"$what")"
	build "$(xargs <<<"$file")" "$command"
	search "$check" || status=1
done <<<"$BUGS"
exit $status
