#!/usr/bin/env bash
# Checks that a version of Go may build a release: check-go.sh GOVERSION
#
# The binary contains Go's standard library, with its flaws. go.mod allows any patch release, so
# that "make build" never has to download a toolchain. Before a release, compare the numbers below
# with https://go.dev/doc/devel/release.
set -euo pipefail

# A distribution or an experiment can add a suffix, as in "go1.26.8 X:nodwarf5".
if ! [[ $1 =~ ^go1\.([0-9]+)\.([0-9]+) ]]; then
	echo "packages: \"$1\" is not a stable release of Go; install one, or run \"make build\" instead" >&2
	exit 1
fi
minor=${BASH_REMATCH[1]}
patch=${BASH_REMATCH[2]}

# required has the fixes for escapes from os.Root and for unlimited TLS handshake messages.
# recommended is the last release that is known to have security fixes.
case $minor in
26) required=8 recommended=11 ;;
27) required=1 recommended=4 ;;
*) exit 0 ;; # a newer series; go.mod excludes the older ones
esac

if [ "$patch" -lt "$required" ]; then
	echo "packages: $1 has known security flaws; install Go 1.$minor.$recommended or later" >&2
	exit 1
fi
if [ "$patch" -lt "$recommended" ]; then
	echo "packages: warning: $1 lacks security fixes; build what you distribute with Go 1.$minor.$recommended or later" >&2
fi
