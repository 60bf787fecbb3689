#!/usr/bin/env bash
# Keeps the golden bytes of the wire and log formats of one release beside those
# of the releases before: testdata/corpus/VERSION in each package that has them.
# The tests TestCorpus decode all of them; a release that cannot is none. They
# also demand a sample of each kind and message: "unreleased" has those of what
# was added since the last release, until the next one takes its place.
#
#   scripts/upgrade/corpus.sh 1.2.3
#   scripts/upgrade/corpus.sh unreleased
set -euo pipefail

cd "$(dirname "$0")/../.."
version=${1:?which version?}
[[ $version =~ ^[0-9A-Za-z][0-9A-Za-z.-]*$ ]] || { echo "corpus: \"$version\" is no version" >&2; exit 64; }

keep() { # keep PACKAGE FILE...
  local package=$1 to=$1/testdata/corpus/$version
  shift
  # What is not released may change in place.
  rm -rf "$package/testdata/corpus/unreleased"
  if [ -d "$to" ]; then
    echo "corpus: $to is there already: what a release wrote is never rewritten" >&2
    exit 1
  fi
  mkdir -p "$to"
  for f in "$@"; do cp "$package/testdata/$f" "$to/"; done
  echo "$to: $(ls "$to" | wc -l) files"
}

keep raftfsm/entry entries.txt
keep raftfsm log.hex snapshot.hex
keep node/document builtin.json
keep node/peer/rpc frames.golden
keep node/trust/ticket $(cd node/trust/ticket/testdata && ls -- *.hex)

# Stored data has no golden bytes. With FLEET_CORPUS set, TestCorpus first writes
# a sample there with this tree's code.
if [ "$version" != unreleased ]; then
  for package in node/feature/apps node/feature/facts node/feature/patch node/feature/recordings node/feature/session; do
    mkdir "$package/testdata/corpus/$version"
    FLEET_CORPUS=testdata/corpus/$version "${GO:-go}" test -count=1 -run '^TestCorpus$' "./$package"
  done
fi
