#!/usr/bin/env bash
# Saves samples of a release's formats in testdata/corpus/VERSION of each package. Each
# package's TestCorpus reads those of all releases. "unreleased" holds the log entries and
# messages that were added since the last release, until the next one replaces it.
#
#   scripts/upgrade/corpus.sh 1.2.3
#   scripts/upgrade/corpus.sh unreleased
set -euo pipefail

cd "$(dirname "$0")/../.."
version=${1:?which version?}
[[ $version =~ ^[0-9A-Za-z][0-9A-Za-z.-]*$ ]] || { echo "corpus: \"$version\" is not a valid version" >&2; exit 64; }

keep() { # keep PACKAGE FILE...
  local package=$1 to=$1/testdata/corpus/$version
  shift
  # Unreleased samples may be overwritten.
  rm -rf "$package/testdata/corpus/unreleased"
  if [ -d "$to" ]; then
    echo "corpus: $to already exists; samples of a release must not be overwritten" >&2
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
stored=(
  node/cluster/backup
  node/cluster/enrollment
  node/cluster/rootrecovery
  node/command/journal
  node/feature/paramendpoint
  node/feature/statemanager
  node/feature/inventorydb
  node/feature/hardening
  node/feature/softwarepkg
  node/feature/patch
  node/feature/recordings
  node/feature/resource/accounts
  node/feature/resource/files
  node/feature/session
  node/identity
  node/spec/definition
)
if [ "$version" != unreleased ]; then
  for package in "${stored[@]}"; do
    mkdir -p "$package/testdata/corpus/$version"
    FLEET_CORPUS=testdata/corpus/$version "${GO:-go}" test -count=1 -run '^TestCorpus' "./$package"
  done
fi
