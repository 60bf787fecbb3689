#!/usr/bin/env bash
# Checks that a version of Go may build a release: check-go.sh GOVERSION
#
# The binary contains Go's standard library, with its flaws. go.mod allows any patch release, so
# that "make build" never has to download a toolchain. Before a release, compare the numbers below
# with https://go.dev/doc/devel/release.
set -euo pipefail

# A distribution or an experiment can add a suffix, as in "go1.27.4 X:nodwarf5".
if ! [[ $1 =~ ^go1\.([0-9]+)\.([0-9]+) ]]; then
	echo "packages: \"$1\" is not a stable release of Go; install one, or run \"make build\" instead" >&2
	exit 1
fi
minor=${BASH_REMATCH[1]}
patch=${BASH_REMATCH[2]}

# 1.27.4 is the last release that is known to have security fixes.
if ((minor < 27 || (minor == 27 && patch < 4))); then
	echo "packages: $1 has known security flaws; install Go 1.27.4 or later" >&2
	exit 1
fi
