#!/usr/bin/env bash
# Adds packages to signed apt and dnf repositories, which any web server can serve.
# Earlier versions stay available.
#
#   repository.sh DIR KEY PACKAGE...   KEY names a secret key in your GnuPG keyring
#   repository.sh DIR KEY              only checks the key and the tools
set -euo pipefail
umask 022 # the web server must be able to read the result

fail() {
	echo "repository: $*" >&2
	exit 1
}

[ $# -ge 2 ] || fail "usage: repository.sh DIR KEY PACKAGE..."
repository=$(realpath -m -- "$1") key=$2
shift 2
for tool in gpg dpkg-deb apt-ftparchive createrepo_c rpmsign; do
	command -v $tool >/dev/null || fail "$tool is missing; on Debian, run: apt install gpg gpg-agent apt-utils createrepo-c rpm"
done

# fingerprints OPTION...: prints those of the primary keys that gpg lists.
fingerprints() { gpg --with-colons "$@" 2>/dev/null | awk -F: '$1 == "fpr" && primary { print $10 } { primary = $1 == "sec" || $1 == "pub" }'; }

[ -n "$key" ] || fail "set SIGNING_KEY to a key from \"gpg --list-secret-keys\""
fingerprint=$(fingerprints --list-secret-keys -- "$key") || fail "GnuPG has no secret key \"$key\"; list them with \"gpg --list-secret-keys\""
[ "$(wc -l <<<"$fingerprint")" -eq 1 ] || fail "\"$key\" matches several keys; use a fingerprint"
if [ -e "$repository/fleet.asc" ]; then
	published=$(fingerprints --show-keys "$repository/fleet.asc") || fail "$repository/fleet.asc is not a public key"
	[ "$published" = "$fingerprint" ] || fail "$repository is signed with key $published, and its hosts would reject another; use that key or a new directory"
elif [ -e "$repository/apt" ] || [ -e "$repository/rpm" ]; then
	fail "$repository has apt/ or rpm/ but no fleet.asc, so it may be another repository; use a new directory"
fi
sign() { gpg --yes --armor --local-user "$fingerprint" --digest-algo SHA256 "$@"; }
sign --detach-sign </dev/null >/dev/null || fail "cannot sign with key $fingerprint; check that it has not expired, and that gpg-agent has its passphrase or can ask for it"
[ $# -gt 0 ] || exit 0

# Everything is built and signed beside the repository, so that a failure leaves it usable.
mkdir -p "$repository"
exec 9<"$repository"
flock 9
next=$repository/.fleet-staging
rm -rf "$next" # left by a run that was killed
trap 'rm -rf "$next"; flock -u 9' EXIT
mkdir -p "$next/apt/pool" "$next/rpm"
shopt -s nullglob
for file in "$repository"/apt/pool/*.deb "$repository"/rpm/*.rpm; do
	ln -s "$file" "$next${file#"$repository"}"
done

rpm_field() { rpm --dbpath "$next/rpmdb" -qp --nosignature --queryformat "%{$1}" /dev/stdin <"$2"; }

# digest PACKAGE: identifies its contents. An rpm's signature does not count.
digest() {
	case $1 in
	*.deb) sha256sum <"$1" ;;
	*) rpm_field SHA256HEADER "$1" ;;
	esac
}

# Files get their conventional names, by which apt-ftparchive selects an architecture.
for package; do
	case $package in
	*.deb)
		dpkg-deb --contents "$package" >/dev/null || fail "$package is missing or damaged"
		copy=$next/apt/pool/$(dpkg-deb --show --showformat '${Package}_${Version}_${Architecture}' "$package").deb
		;;
	*.rpm)
		rpm --dbpath "$next/rpmdb" -K --nosignature /dev/stdin <"$package" >/dev/null || fail "$package is missing or damaged"
		copy=$next/rpm/$(rpm_field NVRA "$package").rpm
		;;
	*) fail "$package is neither a deb nor an rpm" ;;
	esac
	new=$(digest "$package")
	if [ -e "$copy" ]; then
		[ "$new" = "$(digest "$copy")" ] ||
			fail "$repository has a different ${copy##*/}, and hosts would not upgrade from it; set VERSION to a higher one, for example by appending +1"
		continue
	fi
	install -m 644 "$package" "$copy"
	if [[ $copy == *.rpm ]]; then
		GPG_TTY=${GPG_TTY:-$(tty || true)} rpmsign --addsign --define "__gpg $(command -v gpg)" --define "_gpg_name $fingerprint" "$copy" >/dev/null
	fi
done

cd "$next/apt"
arches=$(for deb in pool/*.deb; do dpkg-deb -f "$deb" Architecture; done | sort -u | xargs)
arches=${arches:-amd64} # apt rejects a repository without any index
for arch in $arches; do
	mkdir -p "dists/stable/main/binary-$arch"
	apt-ftparchive --arch "$arch" packages pool >"dists/stable/main/binary-$arch/Packages"
done
options=()
for field in Origin=fleet Label=fleet Suite=stable Codename=stable Components=main "Architectures=$arches"; do
	options+=(-o "APT::FTPArchive::Release::$field")
done
apt-ftparchive "${options[@]}" release dists/stable >Release
sign --clearsign --output dists/stable/InRelease Release
sign --detach-sign --output dists/stable/Release.gpg Release
mv Release dists/stable/

cd "$next"
createrepo_c --quiet --no-database --general-compress-type gz rpm # older dnf cannot read zstd
sign --detach-sign rpm/repodata/repomd.xml
gpg --armor --export "$fingerprint" >fleet.asc

# Publish each file before the index that names it.
for file in fleet.asc apt/pool/* rpm/*.rpm apt/dists/stable/main/*/* apt/dists/stable/*Release* rpm/repodata/*.gz rpm/repodata/repomd.*; do
	[ ! -L "$file" ] || continue
	mkdir -p "$(dirname "$repository/$file")"
	mv "$file" "$repository/$file"
done
echo "apt and dnf repositories are in $repository, signed with key $fingerprint"
