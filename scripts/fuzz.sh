#!/usr/bin/env bash
# Runs every fuzz target of the module for FUZZTIME (default 60s) each. The
# targets are found by name, so that a new one needs no entry anywhere.
# FUZZ='regexp' limits the run to matching "package FuzzName" lines.
# SHARD=2/3 runs the second of three parts of the targets.
set -euo pipefail
cd "$(dirname "$0")/.."

go=${GO:-go}
fuzztime=${FUZZTIME:-60s}
only=${FUZZ:-.}

if ! [[ $fuzztime =~ ^[1-9][0-9]*[smhx]$ ]]; then
	echo "fuzz: invalid FUZZTIME '$fuzztime': expected a duration such as 10s, 5m or 1h, or a count such as 20000x" >&2
	exit 1
fi
if ! command -v timeout >/dev/null; then
	echo "fuzz: timeout is not installed: install coreutils" >&2
	exit 1
fi

targets=$(grep -rEH --include='*_test.go' '^func Fuzz[A-Z_0-9]' . |
	sed -E 's#^(.*)/[^/]+_test\.go:func (Fuzz[A-Za-z0-9_]*).*#\1 \2#' | sort -u | grep -E "$only" || true)
targets=$(scripts/shard.sh "${SHARD:-1/1}" <<<"$targets")
if [ -z "$targets" ]; then
	echo "fuzz: no target matches '$only'" >&2
	exit 1
fi
count=$(wc -l <<<"$targets")
echo "fuzz: $count targets, $fuzztime each"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkfifo "$work/output"
corpus=$("$go" env GOCACHE)/fuzz/fleet

# Copies the fuzzer's output, and interrupts the fuzzer when its time is up. Before Go 1.27, the end
# of a -fuzztime duration can be reported as a failure (go.dev/issue/75804). An interrupt is a clean
# end that still reports any finding.
interrupt_in_time() { # interrupt_in_time PID <OUTPUT
	# Until its first progress line, the fuzzer may not handle the signal yet.
	local line
	while IFS= read -r line; do
		printf '%s\n' "$line"
		if [[ $line == 'fuzz: elapsed:'* ]]; then
			break
		fi
	done

	if ! timeout --foreground "$fuzztime" cat; then
		kill -INT "$1"
	fi
	cat
}

fuzz() { # fuzz PACKAGE TARGET
	local flags=(-test.run '^$' -test.fuzz "^$2\$" -test.fuzzminimizetime 10x -test.fuzzcachedir "$corpus/$1")

	if [[ $fuzztime == *x ]]; then
		(cd "$1" && "$work/test" "${flags[@]}" -test.fuzztime "$fuzztime" </dev/null)
		return
	fi

	(cd "$1" && exec "$work/test" "${flags[@]}") </dev/null >"$work/output" 2>&1 &
	local pid=$!
	interrupt_in_time "$pid" <"$work/output"
	wait "$pid"
}

failed=() n=0 built=
while read -r package target; do
	n=$((n + 1))
	echo "fuzz: [$n/$count] $package $target"
	# "go test -fuzz" would link the package again for each of its targets.
	if [ "$built" != "$package" ]; then
		"$go" test -c -vet=off -trimpath -fuzz . -o "$work/test" "$package"
		built=$package
	fi
	fuzz "$package" "$target" || failed+=("$package $target")
done <<<"$targets"

if [ ${#failed[@]} -gt 0 ]; then
	printf 'fuzz: FAILED %s\n' "${failed[@]}" >&2
	exit 1
fi
echo "fuzz: $count targets, no finding"
