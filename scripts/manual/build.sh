#!/usr/bin/env bash
# Builds the manual as a site. Run it with "make manual".
#
#   build.sh DIR VERSION   replace DIR/manual
#   build.sh --install     only install mdBook
set -euo pipefail
cd "$(dirname "$0")/../.."

# licenses.md lists what this version puts in the site. Update them together.
mdbook_version=0.5.2
tools=$PWD/bin/tools/mdbook-$mdbook_version
PATH=$tools/bin:$PATH

if [ "$(mdbook --version 2>/dev/null)" != "mdbook v$mdbook_version" ]; then
	if ! command -v micromamba >/dev/null; then
		echo "manual: install mdBook $mdbook_version, or micromamba to get it from conda-forge" >&2
		exit 1
	fi
	micromamba create -q -y -p "$tools" -c conda-forge "mdbook=$mdbook_version"
fi
[ "${1-}" != --install ] || exit 0

out=${1:?specify a directory}/manual
version=${2:?specify a version}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cp -R scripts/manual/{book.toml,theme} "$work"
"${GO:-go}" run -trimpath ./scripts/manual "$work/src"
MDBOOK_LOG=warn MDBOOK_BOOK__TITLE="fleet $version" mdbook build "$work"
rm "$work/book/.nojekyll" # only for GitHub Pages

rm -rf "$out"
mkdir -p "$out"
cp -R "$work/book/." "$out"
