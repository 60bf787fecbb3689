#!/usr/bin/env bash
# Prints one part of the distinct lines of stdin. Together, the parts have each line once.
#
#   shard.sh 2/3    the second of three parts
set -euo pipefail

if ! [[ ${1:-} =~ ^([1-9][0-9]*)/([1-9][0-9]*)$ ]] || [ "${BASH_REMATCH[1]}" -gt "${BASH_REMATCH[2]}" ]; then
	echo "invalid shard \"${1:-}\": specify a part and the number of parts, such as 2/3" >&2
	exit 64
fi

LC_ALL=C sort -u | awk -v part="${BASH_REMATCH[1]}" -v parts="${BASH_REMATCH[2]}" '(NR - 1) % parts == part - 1'
