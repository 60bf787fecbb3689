#!/usr/bin/env bash
# Runs Go tests for the Makefile.
#
#   gotest.sh quick|long [FLAG...]
#   gotest.sh only|race FLAG-OR-PACKAGE...
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go} mode=${1:-}
shift || true

# Raft and the journal sync every write, so temporary files go into memory if 2 GiB are
# free there and programs can run from it.
if [ -z "${TMPDIR:-}" ] && options=$(findmnt -no OPTIONS /dev/shm 2>/dev/null) && [[ $options != *noexec* ]] &&
	[ "$(df -k --output=avail /dev/shm | tail -n 1)" -gt 2097152 ]; then
	export TMPDIR=/dev/shm
fi
export GOGC=${GOGC:-400}
# As in release builds, so that packages are compiled only once.
GOFLAGS="$("$go" env GOFLAGS) -trimpath"
export GOFLAGS

# Many tests wait more than they compute, so more packages run than there are cores.
# "make lint" includes vet.
cores=$(getconf _NPROCESSORS_ONLN)
flags=(-vet=off -count=1 -timeout 20m)

# Prints each package that has tests, followed by its test files. The slowest start first.
packages() {
	"$go" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{join .TestGoFiles " "}} {{join .XTestGoFiles " "}}{{end}}' \
		./node/cli ./node ./node/devfleet ./node/command/runcmd ./node/feature/patch ./node/system/process ./raftfsm ./... | sed 's/^fleet/./'
}

case $mode in
quick)
	# Go relinks a test binary on every run unless -o keeps it. The names in one directory
	# must differ, so packages that repeat a name run in a later group.
	groups=$(packages | awk '{ name = $1 == "." ? "fleet" : $1; sub(".*/", "", name); n = ++seen[name]; group[n] = group[n] " " $1 }
		END { for (n = 1; n in group; n++) print n group[n] }')
	status=0
	while read -r -a group; do
		"$go" test "${flags[@]}" -short -p $((cores + 3)) -o "bin/tests/${group[0]}/" "$@" "${group[@]:1}" </dev/null || status=1
	done <<<"$groups"
	exit $status
	;;
long)
	# Selects the tests that -short skips or shortens.
	tests=$(packages | while read -r -a files; do
		(cd "${files[0]}" && awk -v package="${files[0]}" '
			/^func / { name = $2; sub(/\(.*/, "", name) }
			/testing\.Short\(\)|testcheck\.(Long|Longest|Size)[[(]/ {
				if (name ~ /^(Test|Fuzz)/) print package, name
				else { print package "/" FILENAME ":" FNR ": only a test function may depend on -short" >"/dev/stderr"; exit 1 }
			}' "${files[@]:1}") || exit
	done)
	read -r -a selected <<<"$(cut -d ' ' -f 1 <<<"$tests" | uniq | xargs)"
	exec "$go" test "${flags[@]}" -p $((cores + 2)) -run "^($(cut -d ' ' -f 2 <<<"$tests" | paste -sd '|' -))\$" "$@" "${selected[@]}"
	;;
only)
	exec "$go" test "${flags[@]}" "$@"
	;;
race)
	# -cpu 1: the detector crashes when two threads fire the timers of one synctest bubble
	# (golang/go#78156). It finds races on one thread too.
	# -gcflags: pointer checks and instrumented curve arithmetic would double the time.
	# GORACE: every child process would otherwise wait a second at its end.
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=10 exec "$go" test "${flags[@]}" -race -cpu 1 -p $((cores + 1)) -parallel 2 \
		-gcflags=all=-d=checkptr=0 -gcflags='crypto/internal/fips140/edwards25519/...=-race=false' "$@"
	;;
*)
	echo "usage: gotest.sh quick|long|only|race [FLAG...]" >&2
	exit 64
	;;
esac
