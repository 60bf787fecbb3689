#!/usr/bin/env bash
# Runs the jobs of "make test-all", and records which passed at which commit.
#
#   jobs.sh run             every job that has not passed at this commit
#   jobs.sh run NAME...     these jobs, even if they have passed
#   jobs.sh status          the latest result of each job
#
# Run it in the repository's root. The jobs are listed in scripts/jobs.txt. Their output and
# results are kept in bin/jobs.
set -euo pipefail

list=scripts/jobs.txt
state=bin/jobs
results=$state/results # one line for each finished run: NAME COMMIT RESULT SECONDS
budget=$((45 * 60))

job_names() {
	awk '/^[a-z]/ { print $1 }' "$list"
}

# make_arguments NAME prints nothing for an unknown job.
make_arguments() {
	awk -v name="$1" '$1 == name { $1 = ""; print }' "$list"
}

# A tree with uncommitted changes is not the commit, so its results get another name.
tested_commit() {
	local commit
	commit=$(git rev-parse --short=8 HEAD)
	if [ -n "$(git status --porcelain)" ]; then
		commit+=-dirty
	fi
	echo "$commit"
}

# has_passed NAME succeeds if the job's latest run of this commit passed.
has_passed() {
	local commit latest
	commit=$(tested_commit)
	latest=$(awk -v name="$1" -v commit="$commit" '$1 == name && $2 == commit { result = $3 } END { print result }' "$results")
	[[ $commit != *-dirty && $latest == passed ]]
}

# run_job NAME records a result only when the job ends, so an interrupted job runs again.
run_job() {
	local name=$1 arguments commit began=$SECONDS result=passed
	read -r -a arguments <<<"$(make_arguments "$name")"
	commit=$(tested_commit)

	printf '\n### %s: make %s\n' "$name" "${arguments[*]}"
	"${MAKE:-make}" --no-print-directory "${arguments[@]}" </dev/null 2>&1 | tee "$state/$name.log" || result=FAILED

	if [ "$(tested_commit)" != "$commit" ]; then
		commit=${commit%-dirty}-dirty # the tree changed while the job ran
	fi
	echo "$name $commit $result $((SECONDS - began))" >>"$results"
	[ $result = passed ]
}

print_status() {
	local name commit result seconds note
	printf '%-22s %-8s %-15s %7s\n' JOB RESULT COMMIT SECONDS
	for name in $(job_names); do
		if ! read -r _ commit result seconds < <(awk -v name="$name" '$1 == name' "$results" | tail -n 1); then
			printf '%-22s %s\n' "$name" "not run"
			continue
		fi
		note=""
		if [ "$seconds" -gt $budget ]; then
			note="  over $((budget / 60)) minutes: split it"
		fi
		printf '%-22s %-8s %-15s %7d%s\n' "$name" "$result" "$commit" "$seconds" "$note"
	done
}

run_jobs() {
	local names=("$@") name passed=0 failed=0

	# Reject a mistyped name before hours are spent on the others.
	for name in "${names[@]}"; do
		if [ -z "$(make_arguments "$name")" ]; then
			echo "unknown job \"$name\": list the jobs with \"make test-all-status\"" >&2
			exit 64
		fi
	done

	if [ $# -eq 0 ]; then
		for name in $(job_names); do
			if has_passed "$name"; then
				passed=$((passed + 1))
			else
				names+=("$name")
			fi
		done
	fi

	for name in "${names[@]}"; do
		if run_job "$name"; then
			passed=$((passed + 1))
		else
			failed=$((failed + 1))
		fi
	done

	printf '\n### results; the logs are in %s\n' "$state"
	print_status
	echo "jobs: $passed passed, $failed failed"
	[ $failed -eq 0 ]
}

mkdir -p "$state"
touch "$results"
trap 'exit 130' INT

case ${1:-} in
run) run_jobs "${@:2}" ;;
status) print_status ;;
*)
	echo "usage: jobs.sh run [NAME...], or jobs.sh status" >&2
	exit 64
	;;
esac
