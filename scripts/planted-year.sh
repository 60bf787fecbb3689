#!/usr/bin/env bash
# Mutation tests of the year simulation. For each of its checks, the script builds with one bug and
# runs seeds until that check fails. A bug is one edit of a file.
#
#   scripts/planted-year.sh              all
#   scripts/planted-year.sh lost ...     some
#   scripts/planted-year.sh --check ...  only check that each bug applies and compiles, and that its check exists
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/planted-lib.sh
SEEDS=60

# check | what is wrong | file | sed command
BUGS='
permission | a host runs a paused association          | node/feature/statemanager/due.go    | s/case s.Paused:/case false:/
untrue     | an interrupted association run is in sync | node/feature/statemanager/output.go | s/case outcome.State != fleet.Success .. outcome.Skipped:/case outcome.Skipped:/
lost       | a new version forgets an earlier pause    | raftfsm/definitions.go             | s/ slices.Clone(old.Labels)$/ nil/
second     | a voter reboots while another is down     | node/agent/rebootguard/rebootguard.go | s/-len(names) > len(voters)/-len(names) >= len(voters)/
due        | a missed window counts as skipped         | node/command/engine/engine.go      | s/r.setFinalStatus(fleet.ExecutionMissed,/r.setFinalStatus(fleet.ExecutionSkipped,/
mixed      | apply stores a commit piece by piece      | node/operator/folders/commit.go    | s/if level < entry.ChangeLevel {/if level >= entry.ChangeLevel {/
relabeled  | an old version runs with new labels       | node/command/engine/catalog.go     | s/case a.Relabeled:/case false:/
'

# plant FILE COMMAND writes the overlay that replaces a file with its edited copy.
plant() {
	sed "$2" "$1" >"$work/changed.go" || return 1
	if cmp -s "$1" "$work/changed.go"; then
		echo "$2 does not change $1" >&2
		return 1
	fi
	write_overlay "$work/overlay.json" "$1" "$work/changed.go"
}

build() { # build FILE COMMAND
	plant "$1" "$2"
	"$GO" test -c -vet=off -trimpath -overlay "$work/overlay.json" -o "$work/test" ./node
}

# check_bug CHECK FILE COMMAND fails with a message if the mutation test could not run as intended.
check_bug() {
	local check=$1 file=$2 command=$3
	local bug_package
	bug_package=./$(dirname "$file")

	plant "$file" "$command" || return 1
	if ! compile "$bug_package" -overlay "$work/overlay.json"; then
		echo "$file does not compile with the bug"
		return 1
	fi

	check_test ./node TestYear "$bug_package" || return 1
	if ! tests_contain ./node "violated(\"$check\"," && ! tests_contain ./node "complain(\"$check\","; then
		echo "TestYear has no check $check"
		return 1
	fi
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

check_only=false
if [ "${1:-}" = --check ]; then
	check_only=true
	shift
fi

status=0
while IFS='|' read -r check what file command; do
	check=$(xargs <<<"$check")
	file=$(xargs <<<"$file")
	[ -n "$check" ] || continue
	selected "$check" "$@" || continue

	if $check_only; then
		report "$check" check_bug "$check" "$file" "$command" || status=1
		continue
	fi

	printf '%s:\n    ' "$(xargs <<<"$what")"
	build "$file" "$command"
	search "$check" || status=1
done <<<"$BUGS"
exit $status
