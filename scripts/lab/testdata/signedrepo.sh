#!/bin/sh
# signedrepo.sh VERSION: replaces all packages of a signed apt repository with this version.
set -eu
version=$1
mkdir -p /srv/repo
cd /srv/repo
if [ ! -e /etc/apt/lab.asc ]; then
	gpg --batch --passphrase '' --quick-gen-key test@example.org ed25519 sign never
	gpg -a --export >/etc/apt/lab.asc
fi
rm -rf pool dists
mkdir -p pool dists/lab-security/main/binary-all /root/build/DEBIAN
for name in lab-app lab-tool lab-lib; do
	{
		printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: test\n' $name "$version"
		[ $name != lab-app ] || [ "$version" = 1 ] || echo 'Depends: lab-lib'
	} >/root/build/DEBIAN/control
	dpkg-deb -Znone --root-owner-group -b /root/build "pool/${name}_$version.deb"
done
# A host with the machine's packages needs a source for a base system. apt never downgrades to this.
printf 'Package: libc6\nVersion: 0.1\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: test\n' >/root/build/DEBIAN/control
dpkg-deb -Znone --root-owner-group -b /root/build pool/libc6_0.1.deb
apt-ftparchive packages pool >dists/lab-security/main/binary-all/Packages
cd dists/lab-security
xz -k main/binary-all/Packages
apt-ftparchive -o APT::FTPArchive::Release::Suite=lab-security -o APT::FTPArchive::Release::Origin=Lab release . >/root/Release
rm main/binary-all/Packages # as on Debian's mirrors
gpg --clearsign -o InRelease /root/Release
touch -d "@$((1700000000 + version))" InRelease main/binary-all/* # the server compares whole seconds
