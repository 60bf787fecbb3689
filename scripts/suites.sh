#!/usr/bin/env bash
# Runs make targets in turn, continues after a failure, and prints one summary.
#
#   suites.sh TARGET...
#
# Targets that are joined by "+" run at the same time. An argument can also set
# variables: "test-faults ROUNDS=1". The output of each target is kept in bin/logs.
set -uo pipefail

logs=${SUITE_LOGS:-bin/logs}
unset SUITE_LOGS # the test of this script must not overwrite the summary
mkdir -p "$logs" && : >"$logs/summary" || exit

# run "TARGET [VARIABLE=VALUE...]"
run() {
	local words began=$SECONDS result=passed cpu TIMEFORMAT='%0U + %0S'
	read -r -a words <<<"$1"
	printf '\n### %s\n' "$1"

	local log=$logs/${words[0]}.log
	{ time "${MAKE:-make}" --no-print-directory "${words[@]}" </dev/null 2>&1 | tee "$log"; } 2>"$log.cpu" || result=FAILED
	cpu=$(($(<"$log.cpu"))) # user plus system time
	rm "$log.cpu"

	printf '%s %5d s %5d CPU s  %s\n' $result $((SECONDS - began)) $cpu "$1" >>"$logs/summary"
}

# failures LOG prints the lines that explain why a suite failed. A test's messages come before its
# verdict, and the stack of a panic after it.
failures() {
	grep -B 30 -A 15 -e '^ *--- FAIL' -e '^panic:' "$1" || tail -n 40 "$1"
}

total=0
for group; do
	IFS=+ read -r -a suites <<<"$group"
	total=$((total + ${#suites[@]}))
	for suite in "${suites[@]:1}"; do
		run "$suite" >/dev/null &
	done
	(run "${suites[0]}") # in this shell, "time" would also count the others when they end
	wait
	for suite in "${suites[@]:1}"; do
		printf '\n### %s\n' "$suite"
		cat "$logs/${suite%% *}.log"
	done
done

# Repeat the failures, because CI systems often keep only the end of a long log.
while read -r result _ _ _ _ _ target _; do
	[ "$result" = FAILED ] || continue
	printf '\n### failures of %s\n' "$target"
	failures "$logs/$target.log" | cut -c 1-300 | sed 100q
done <"$logs/summary"

printf '\n### summary after %d s; the logs are in %s\n' "$SECONDS" "$logs"
cat "$logs/summary"
passed=$(grep -c ^passed "$logs/summary")
echo "suites: $passed passed, $((total - passed)) failed"
[ "$passed" -eq "$total" ]
