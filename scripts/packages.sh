#!/usr/bin/env bash
# Builds the files of a release. Run it with "make packages"; the manual describes
# the files and the variables.
set -euo pipefail
shopt -s nullglob
cd "$(dirname "$0")/.."

out=${OUT:-dist}
arches=${ARCHES:-amd64 arm64}
archives=${ARCHIVES-windows/amd64 darwin/amd64 darwin/arm64}
version=${VERSION:-$(make --silent --no-print-directory version)}
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
# Package managers sort what follows a "-" before the release, so the suffixes of
# "git describe" become build metadata.
release=$(sed -E 's/^v//; s/-([0-9]+)-g([0-9a-f]+)/+\1.g\2/; s/^([^+]*)-dirty$/\1+dirty/; s/-dirty$/.dirty/' <<<"$version")
if ! [[ $release =~ ^[0-9]+\.[0-9]+\.[0-9]+([-+][0-9A-Za-z.+-]+)?$ ]]; then
	echo "packages: VERSION is \"$version\"; expected a number such as 1.2.3, 1.2.3-rc.1 or 1.2.3+1" >&2
	exit 1
fi
scripts/packages/check-go.sh "$("${GO:-go}" env GOVERSION)"
if [ -n "${REPOSITORY:-}" ]; then
	scripts/packages/repository.sh "$REPOSITORY" "${SIGNING_KEY:-}"
elif [ -n "${SIGNING_KEY:-}" ]; then
	echo "packages: SIGNING_KEY signs only repositories; also set REPOSITORY to a directory" >&2
	exit 1
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CGO_ENABLED=0
stage=$work/stage fleet=$work/fleet

# compile DIR: builds DIR/fleet for GOOS and GOARCH.
compile() { make --silent --no-print-directory build CONSOLE=1 VERSION="$version" BIN="$1"; }

pack() {
	"$work/packages" -version "$release" -epoch "$epoch" -maintainer "${MAINTAINER:-fleet <root@localhost>}" -homepage "${HOMEPAGE:-}" "$@"
}

# prepare OS ARCH NAME: stages the files that every platform has, and writes the SBOM NAME.cdx.json.
prepare() {
	echo "building for $1/$2"
	rm -rf "$stage"
	GOOS=$1 GOARCH=$2 compile "$stage"
	pack -binary "$stage/fleet" -page-licenses node/console/assets/page/static/licenses.txt \
		-out "$stage/THIRD-PARTY-LICENSES" -sbom "$stage/sbom.cdx.json" notices
	cp LICENSE CHANGELOG.md "$stage"
	cp -r "$work/manual" "$stage"
	cp "$stage/sbom.cdx.json" "$3.cdx.json"
	cp "$stage/THIRD-PARTY-LICENSES" "$3.licenses.txt"
}

# zip_archive OS ARCH DIR
zip_archive() {
	local system=${1/darwin/macos}
	local name=$3/fleet_${release}_${system}_$2
	prepare "$1" "$2" "$name"
	[ "$1" != windows ] || mv "$stage/fleet" "$stage/fleet.exe"
	cp docs/reference/platforms.md scripts/"$system"-acceptance.* "$stage"
	pack -stage "$stage" -out "$name.zip" zip
}

# put FILE PATH: copies a file into the root of the deb and the rpm.
put() {
	mkdir -p "$(dirname "$work/root/$2")"
	cp -r "$1" "$work/root/$2"
}

# linux ARCH DIR: the tar archive, the deb and the rpm.
linux() {
	local name=$2/fleet_${release}_linux_$1
	prepare linux "$1" "$name"
	mkdir "$stage/man" "$stage/completions" "$stage/monitoring"
	cp docs/observe/prometheus-rules.yml docs/observe/grafana-dashboard.json "$stage/monitoring"
	"$fleet" man "$stage/man"
	for shell in bash zsh fish; do
		"$fleet" completion $shell >"$stage/completions/fleet.$shell"
	done
	pack -stage "$stage" -out "$name.tar.gz" tar

	rm -rf "$work/root"
	put "$stage/fleet" usr/bin/fleet
	put node/system/service/fleet.service usr/lib/systemd/system/fleet.service
	put scripts/packages/needrestart.conf etc/needrestart/conf.d/fleet.conf
	put "$stage/completions/fleet.bash" usr/share/bash-completion/completions/fleet
	put "$stage/completions/fleet.zsh" usr/share/zsh/completions/_fleet
	put "$stage/completions/fleet.fish" usr/share/fish/vendor_completions.d/fleet.fish
	put "$stage/man" usr/share/man/man1
	put "$stage/monitoring" usr/share/fleet
	put "$stage/manual" usr/share/doc/fleet/manual
	put LICENSE usr/share/doc/fleet/copyright
	put CHANGELOG.md usr/share/doc/fleet/changelog
	put "$stage/THIRD-PARTY-LICENSES" usr/share/doc/fleet/THIRD-PARTY-LICENSES
	put "$stage/sbom.cdx.json" usr/share/doc/fleet/sbom.cdx.json
	gzip -n -9 "$work"/root/usr/share/man/man1/* "$work/root/usr/share/doc/fleet/changelog"
	pack -stage "$work/root" -scripts scripts/packages -arch "$1" -out "$2" linux
}

# build DIR: the files of all platforms.
build() {
	mkdir "$1"
	echo "building the manual"
	scripts/manual/build.sh "$work" "$version"
	for arch in $arches; do
		linux "$arch" "$1"
	done
	for platform in $archives; do
		zip_archive "${platform%/*}" "${platform#*/}" "$1"
	done
	(cd "$1" && sha256sum fleet* >SHA256SUMS)
}

scripts/manual/build.sh --install # fails before the long steps if mdBook is unavailable
echo "building the packaging tool"
go build -C scripts/packages -trimpath -o "$work/packages" .
compile "$work"
build "$work/dist"
if [ -n "${CHECK:-}" ]; then
	build "$work/again"
	diff "$work/dist/SHA256SUMS" "$work/again/SHA256SUMS" || {
		echo "packages: two builds of the same commit differ" >&2
		exit 1
	}
	echo "reproducible: both builds are identical"
fi

# Replace the files that the last build listed, and no others.
mkdir -p "$out"
if [ -f "$out/SHA256SUMS" ]; then
	sed -nE 's#^[0-9a-f]{64}  (fleet[-_][^/]*)$#\1#p' "$out/SHA256SUMS" | while read -r old; do rm -f "$out/$old"; done
fi
rm -f "$out/SHA256SUMS.sig"
for file in "$work"/dist/*; do
	cp "$file" "$out/"
	echo "$out/${file##*/}"
done
if [ -n "${FLEET_CREDENTIAL:-}" ]; then
	"$fleet" debug sign "$out/SHA256SUMS"
else
	echo "SHA256SUMS is not signed: set FLEET_CREDENTIAL, or run: fleet debug sign $out/SHA256SUMS"
fi
if [ -n "${REPOSITORY:-}" ]; then
	scripts/packages/repository.sh "$REPOSITORY" "$SIGNING_KEY" "$work"/dist/*.{deb,rpm}
fi
