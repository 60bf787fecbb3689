#!/usr/bin/env bash
# Mutation tests. The script builds with one bug of scripts/testdata/planted at a time, and runs the
# test that must detect it. It fails if a bug is not detected, or if a test fails without the bug.
# planted-lib.sh describes the format of a bug.
#
#   scripts/planted.sh               all
#   scripts/planted.sh nofsync ...   some
#   scripts/planted.sh --check ...   only check that each bug applies and compiles, and that its test exists
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/planted-lib.sh
export FLEET_KILLS=16 # half of the kills are power cuts, and only those find nofsync

log=$work/log

# run PACKAGE TEST [FLAG...]
run() {
	local package=$1 test=$2
	shift 2

	# Each part of the name is anchored: Test/part means that part alone.
	local pattern="^${test//\//\$/^}\$"
	"$GO" test -trimpath -vet=off -ldflags=-s -count=1 -timeout 5m "$@" -run "$pattern" "$package" >"$log" 2>&1
}

# verdict_on BUG PACKAGE TEST
verdict_on() {
	local bug=$1 package=$2 test=$3

	if ! plant "$bug" >"$log" 2>&1; then
		echo "DOES NOT APPLY"
	elif ! run "$package" "$test" || grep -q 'no tests to run' "$log"; then
		echo "THE TEST FAILS WITHOUT THE BUG"
	elif run "$package" "$test" -overlay "$overlay"; then
		echo "NOT FOUND: $(field "$bug" bug)"
	elif ! grep -q -- '--- FAIL: \|^panic: test timed out\|^fatal error: ' "$log"; then
		echo "DOES NOT BUILD, OR CRASHES"
	else
		echo "found: $(field "$bug" bug)"
	fi
}

if [ "${1:-}" = --check ]; then
	select_bugs scripts/testdata/planted "${@:2}"
	status=0
	for bug in "${bugs[@]}"; do
		read -r package test <<<"$(field "$bug" test)"
		report "$(basename "$bug" .txt)" check_bug "$bug" "$package" "$test" || status=1
	done
	exit $status
fi

select_bugs scripts/testdata/planted "$@"
found=0 missed=0
row='%-16s %-26s %-46s %s\n'

printf "$row" BUG PACKAGE TEST RESULT
for bug in "${bugs[@]}"; do
	read -r package test <<<"$(field "$bug" test)"
	verdict=$(verdict_on "$bug" "$package" "$test")
	printf "$row" "$(basename "$bug" .txt)" "$package" "$test" "$verdict"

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
done

echo "$found found, $missed missed"
[ "$missed" -eq 0 ] && [ "$found" -gt 0 ]
