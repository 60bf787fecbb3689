#!/usr/bin/env bash
# Mutation tests. Each bug below is in a *_planted.go file behind its own build tag. The
# script builds with one bug at a time and runs the test that must detect it. It fails if
# a bug is not detected, or if a test fails without the bug.
#
#   scripts/planted.sh               all
#   scripts/planted.sh nofsync ...   some
#   scripts/planted.sh --check ...   only check that each bug compiles and applies, and that its test exists
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/planted-lib.sh
export FLEET_KILLS=16 # half of the kills are power cuts, and only those find nofsync

# tag | package | test | what is wrong
BUGS='
ackbeforecommit | ./node              | TestHistories                                | acknowledges before it is committed
noverify        | ./raftfsm/quorum    | TestLinearizable                             | reads without asking whether it still leads
nofsync         | ./node              | TestKillTable/S9/agent                       | the journal is not synced
clock           | ./raftfsm           | TestDeterminism                              | the state machine reads a clock
maporder        | ./raftfsm           | TestDeterminism                              | the state machine keeps the order of a map
agentraft       | ./node/transport    | TestMatrix                                   | an agent certificate opens Raft
onemore         | ./raftfsm           | TestRelease                                  | one more than MaxConcurrency is released
emptystore      | ./raftfsm/quorum    | TestDamage                                   | an empty store is taken for a new one
nodedupe        | ./raftfsm           | TestRetriedRequestIsAppliedOnce             | a request that is sent again counts again
onesignature    | ./node/trust/ticket       | TestSignedVerify                             | one voter signs for two
unsignedresult  | ./node/command/dispatch     | TestAccept                                   | the signature of a result is not checked
nowaitdelay     | ./node/system/process      | TestAGrandchildThatHoldsStdoutDoesNotHoldWait | waits for whoever holds the pipe
late            | ./node/command/runcmd       | TestSteer                                    | a command starts after its time
ignoreio        | ./raftfsm/quorum    | TestStoreFails                               | an error of the disk is ignored
oldtrust        | ./node/cluster/enrollment | TestJoinRejectsOldTrust                      | the first trust.json is accepted despite a floor
templatecode    | ./node/document     | TestValuesNeverBecomeTemplateCode            | a value can end a comment of a template
redirect        | ./node/system/pkgexport | TestCredentialsGoOnlyToOwnServers            | dnf variables of a host redirect the credentials of a builder
'

log=$work/log

mapfile -t planted_files < <(find . \( -name .git -o -name node_modules -o -path ./bin \) -prune -o -name '*_planted.go' -print)

# files_of TAG prints the files that hold a bug.
files_of() {
	grep -l -x "//go:build planted_$1" "${planted_files[@]}" </dev/null
}

# check_bug TAG PACKAGE TEST fails with a message if the mutation test could not run as intended.
check_bug() {
	local tag=$1 package=$2 test=$3
	local files file bug_package

	if ! files=$(files_of "$tag"); then
		echo "no file has the tag planted_$tag"
		return 1
	fi

	for file in $files; do
		bug_package=$(dirname "$file")
		if ! compile "$bug_package" -tags "planted_$tag"; then
			echo "$file does not compile"
			return 1
		fi

		# The tag excludes the correct code. If the package compiles without the bug as well,
		# nothing uses what the bug replaces.
		write_overlay "$work/overlay.json" "$file" ""
		if compile "$bug_package" -tags "planted_$tag" -overlay "$work/overlay.json" 2>/dev/null; then
			echo "$file is not wired in: $bug_package compiles without it"
			return 1
		fi

		check_test "$package" "$test" "$bug_package" || return 1
	done
}

# check_all [TAG...] checks the selected rows, and that every file has a row.
check_all() {
	local status=0 listed=""
	local tag package test file

	while IFS='| ' read -r tag package test _; do
		[ -n "$tag" ] || continue
		listed+=$(files_of "$tag")$'\n'

		if selected "$tag" "$@"; then
			report "$tag" check_bug "$tag" "$package" "$test" || status=1
		fi
	done <<<"$BUGS"

	for file in "${planted_files[@]}"; do
		if ! grep -q -x -F "$file" <<<"$listed"; then
			echo "FAILED: $file has no row in scripts/planted.sh"
			status=1
		fi
	done
	return $status
}

if [ "${1:-}" = --check ]; then
	shift
	check_all "$@"
	exit
fi

found=0 missed=0

run() { # run TAGS PACKAGE TEST
	# Each part of the name is anchored: Test/part means that part alone.
	local pattern
	pattern="^$(sed 's#/#$/^#g' <<<"$3")\$"
	"$GO" test -trimpath -vet=off -count=1 -timeout "$([ "$2" = ./node ] && echo 5m || echo 2m)" -tags "$1" -run "$pattern" "$2" >"$log" 2>&1
}

printf '%-16s %-18s %-46s %s\n' BUG PACKAGE TEST RESULT
while IFS='|' read -r tag package name what; do
	tag=$(xargs <<<"$tag") package=$(xargs <<<"$package") name=$(xargs <<<"$name") what=$(xargs <<<"$what")
	[ -n "$tag" ] || continue
	selected "$tag" "$@" || continue
	files_of "$tag" >/dev/null || { echo "no file has the tag planted_$tag" >&2; exit 1; }
	verdict="found: $what"
	if ! run "" "$package" "$name" || grep -q 'no tests to run' "$log"; then
		verdict="THE TEST FAILS WITHOUT THE BUG"
	elif run "planted_$tag" "$package" "$name"; then
		verdict="NOT FOUND: $what"
	elif ! grep -q -- '--- FAIL: \|^panic: test timed out\|^fatal error: ' "$log"; then
		verdict="DOES NOT BUILD, OR CRASHES"
	fi
	printf '%-16s %-18s %-46s %s\n' "$tag" "$package" "$name" "$verdict"
	case $verdict in
	found:*)
		found=$((found + 1))
		# Show the test's first failure message.
		grep -v 'FLEET_SEED=[0-9]*$' "$log" | grep -m 1 -E '_test\.go:[0-9]+: |^panic: ' | sed 's/^ */    /' | cut -c1-160
		;;
	*)
		missed=$((missed + 1))
		tail -n 20 "$log"
		;;
	esac
done <<<"$BUGS"
echo "$found found, $missed missed"
[ "$missed" -eq 0 ] && [ "$found" -gt 0 ]
