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
corpus=$("$go" env GOCACHE)/fuzz/fleet

fuzz() { # fuzz PACKAGE TARGET
	local flags=(-test.run '^$' -test.fuzz "^$2\$" -test.fuzztime "$fuzztime" -test.fuzzminimizetime 10x)
	(cd "$1" && "$work/test" "${flags[@]}" -test.fuzzcachedir "$corpus/$1" </dev/null)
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
