#!/usr/bin/env bash
# Mutation tests of the year simulation. Each bug of scripts/testdata/planted-year is named after one
# of its checks. The script builds with one bug at a time, and runs seeds until that check fails.
# planted-lib.sh describes the format of a bug.
#
#   scripts/planted-year.sh              all
#   scripts/planted-year.sh lost ...     some
#   scripts/planted-year.sh --check ...  only check that each bug applies and compiles, and that its check exists
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/planted-lib.sh
SEEDS=60
PACKAGE=./node/systemtest/year

# check_year_bug BUG CHECK fails with a message if the mutation test could not run as intended.
check_year_bug() {
	local bug=$1 check=$2

	check_bug "$bug" $PACKAGE TestYear || return 1
	if ! tests_contain $PACKAGE "violated(\"$check\"," && ! tests_contain $PACKAGE "complain(\"$check\","; then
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
select_bugs scripts/testdata/planted-year "$@"

status=0
for bug in "${bugs[@]}"; do
	check=$(basename "$bug" .txt)
	if $check_only; then
		report "$check" check_year_bug "$bug" "$check" || status=1
		continue
	fi

	printf '%s:\n    ' "$(field "$bug" bug)"
	plant "$bug"
	"$GO" test -c -vet=off -trimpath -overlay "$overlay" -o "$work/test" $PACKAGE
	search "$check" || status=1
done
exit $status
