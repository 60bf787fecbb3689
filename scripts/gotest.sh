#!/usr/bin/env bash
# Runs Go tests for the Makefile, and reports where their time went.
#
#   gotest.sh quick [FLAG...]                every package with -short
#   gotest.sh long [FLAG...]                 the tests that -short skips or shortens
#   gotest.sh only FLAG-OR-PACKAGE...        the given tests
#   gotest.sh race FLAG-OR-PACKAGE...        the same under the race detector
#   gotest.sh each PACKAGE [FLAG...]         each quick test in its own process, for its CPU time
#   gotest.sh coverage FLAG-OR-PACKAGE...    the given quick tests, and what they reach in every package
#
#   TEST_CACHE=0   "quick" ignores Go's test cache, as the other modes always do
#   SHARD=2/3      "only" and "race" run the second of three parts of the selected tests
#   BUILD_FLAGS    those of "make build", whose compiled packages the tests then share
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
mode=${1:-}
shift || true
shard=${SHARD:-}
unset SHARD # a test may run these scripts too

. scripts/tmpdir.sh
export GOGC=${GOGC:-400}

# As in release builds, so that packages are compiled only once.
GOFLAGS="$("$go" env GOFLAGS) -trimpath"
export GOFLAGS

cores=$(getconf _NPROCESSORS_ONLN)

# "make lint" includes vet. Symbols and debug information would double the time to link a test.
flags=(-vet=off -timeout 20m '-ldflags=-s -w')
if [ "$mode" != race ]; then # which shares nothing
	read -r -a build_flags <<<"${BUILD_FLAGS:-}"
	flags+=("${build_flags[@]}")
fi

# Suites can run side by side, so each run has its own copy of the tool.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
CGO_ENABLED=0 "$go" build -buildvcs=false -o "$work/testtime" ./scripts/testtime
uncached=(-count=1 -exec "'$work/testtime' measure")

report_flags=()
if [[ " $* " == *" -v "* ]]; then
	report_flags=(-v)
fi

# reported COMMAND... turns the events that a command prints into text.
reported() {
	local TIMEFORMAT='time: %0R s, CPU: %0U s user and %0S s system, including compiling and linking'
	time "$@" </dev/null | "$work/testtime" report "${report_flags[@]}"
}

# Prints each package that has tests, followed by its test files. The slowest start first.
packages() {
	"$go" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{join .TestGoFiles " "}} {{join .XTestGoFiles " "}}{{end}}' \
		./node/cli ./node/systemtest/... ./node/devfleet ./node/command/runcmd ./node/feature/patch ./node/system/process ./raftfsm ./... | sed 's/^fleet/./'
}

# Go relinks a test binary on every run unless -o keeps it. The names in one directory must
# differ, so a package that repeats a name goes into a later group. Each line of the output has
# a group's number and its packages. With arguments, the groups have only those packages.
package_groups() {
	packages | awk -v selected=" $* " '
		{
			name = ($1 == ".") ? "fleet" : $1
			sub(".*/", "", name)
			n = ++seen[name]
			if (selected == "  " || index(selected, " " $1 " ")) group[n] = group[n] " " $1
		}
		END { for (n in group) print n group[n] }' | sort -n
}

# kept_tests GROUPS FLAG... runs the packages of package_groups, and keeps their binaries.
kept_tests() {
	local groups=$1 group status=0
	shift

	# Many tests wait more than they compute, so more packages run than there are cores.
	while read -r -a group; do
		"$go" test -json "${flags[@]}" -p $((cores + 3)) -o "bin/tests/${group[0]}/" "$@" "${group[@]:1}" </dev/null || status=1
	done <<<"$groups"
	return $status
}

# Prints the package and name of each test that -short skips or shortens.
long_tests() {
	local files
	packages | while read -r -a files; do
		(cd "${files[0]}" && awk -v package="${files[0]}" '
			/^func / { name = $2; sub(/\(.*/, "", name) }
			/testing\.Short\(\)|testcheck\.(Long|Longest|Size)[[(]/ {
				if (name ~ /^(Test|Fuzz)/) print package, name
				else { print package "/" FILENAME ":" FNR ": only a test function may depend on -short" >"/dev/stderr"; exit 1 }
			}' "${files[@]:1}") || exit
	done
}

# Turns a list of test names into a pattern for -run.
pattern_of() {
	echo "^($(paste -sd '|' -))\$"
}

# selected_tests FLAG-OR-PACKAGE... runs the given tests, or the part of them that SHARD names.
selected_tests() {
	local part=() names
	if [ -n "$shard" ]; then
		names=$("$go" test "${flags[@]}" -list . "$@" | grep -E '^(Test|Fuzz|Example)' | scripts/shard.sh "$shard")
		part=(-run "$(pattern_of <<<"$names")")
	fi
	reported "$go" test -json "${flags[@]}" "${uncached[@]}" "$@" "${part[@]}"
}

# each_test PACKAGE [FLAG...] prints the CPU time and the elapsed time of each test, largest first.
each_test() {
	local package=$1 name result TIMEFORMAT='%U %S %R'
	shift
	"$go" test -c "${flags[@]}" -o "$work/test" "$package"
	cd "$package"

	printf '%8s %8s\n' CPU ELAPSED
	for name in $("$work/test" -test.list '^(Test|Fuzz)'); do
		result=""
		{ time "$work/test" -test.short -test.run "^$name\$" "$@" >/dev/null 2>&1; } 2>"$work/time" || result=FAILED
		awk -v test="$name $result" '{ printf "%8.1f %8.1f  %s\n", $1 + $2, $3, test }' "$work/time"
	done | sort -rn
}

# coverage FLAG-OR-PACKAGE... writes one profile of the product, whichever package's test reached it.
coverage() {
	local product status=0
	product=$("$go" list ./gossip/... ./node/... ./raftfsm/... | grep -vE 'test$|/(systemtest/.*|sim|memnet|testcheck|example)$' | paste -sd , -)

	# -coverprofile would repeat every statement of the product for each package. Instead, all tests
	# and their child processes write to one directory. Some children run as another account.
	mkdir -m 777 "$work/counters"
	"$go" test "${flags[@]}" -count=1 -short -coverpkg "$product" -exec "env 'GOCOVERDIR=$work/counters'" "$@" \
		-args -test.gocoverdir="$work/counters" </dev/null | sed 's/\tcoverage: .*//' || status=1

	mkdir -p bin
	"$go" tool covdata textfmt -i "$work/counters" -o bin/coverage.out
	"$go" tool cover -func bin/coverage.out >bin/coverage.txt
	awk 'END { print $NF " of the statements ran; see bin/coverage.txt" }' bin/coverage.txt
	return $status
}

case $mode in
quick)
	# The packages already keep every core busy. More threads in each would only add
	# CPU time, in the scheduler and the garbage collector. The long tier still uses all cores.
	export GOMAXPROCS=${GOMAXPROCS:-$(((cores + 1) / 2))}
	flags+=(-parallel $((cores + 2)))

	if [ "${TEST_CACHE:-1}" = 0 ]; then
		groups=$(package_groups)
		reported kept_tests "$groups" "${uncached[@]}" -short "$@"
	else
		# A kept binary is inside the module, where it would count as a changed input of each test
		# that reads its own executable. Go does not link a package whose result is cached.
		read -r -a selected <<<"$(packages | cut -d ' ' -f 1 | xargs)"
		reported "$go" test -json "${flags[@]}" -p $((cores + 3)) -short "$@" "${selected[@]}"
	fi
	;;
long)
	tests=$(long_tests)
	pattern=$(cut -d ' ' -f 2 <<<"$tests" | pattern_of)
	read -r -a selected <<<"$(cut -d ' ' -f 1 <<<"$tests" | uniq | xargs)"
	groups=$(package_groups "${selected[@]}")
	reported kept_tests "$groups" "${uncached[@]}" -timeout 40m -run "$pattern" "$@"
	;;
only)
	selected_tests "$@"
	;;
race)
	# -cpu 1: the detector crashes when two threads fire the timers of one synctest bubble
	# (golang/go#78156). It finds races on one thread too.
	# -gcflags: pointer checks and instrumented curve arithmetic would double the time.
	# GORACE: every child process would otherwise wait a second at its end.
	export CGO_ENABLED=1 GORACE=atexit_sleep_ms=10
	flags+=(-race -cpu 1 -p $((cores + 1)) -parallel 2)
	flags+=(-gcflags=all=-d=checkptr=0 -gcflags='crypto/internal/fips140/edwards25519/...=-race=false')
	selected_tests "$@"
	;;
each)
	each_test "$@"
	;;
coverage)
	coverage "$@"
	;;
*)
	echo "usage: gotest.sh quick|long|only|race|each|coverage [FLAG...]" >&2
	exit 64
	;;
esac
