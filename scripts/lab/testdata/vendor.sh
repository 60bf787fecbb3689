#!/bin/bash
# vendor.sh deb|rpm VERSION [DAYS AGO]: replaces a signed repository in /srv/vendor with one that has this version.
# Each version of lab-kernel depends on a package with a new name. lab-extra never changes.
set -euo pipefail
version=$2 ago=${3:-0}
if [ ! -e /etc/vendor.asc ]; then
	gpg -q --batch --passphrase '' --quick-gen-key test@example.org rsa2048 sign never
	gpg -a --export >/etc/vendor.asc
	chmod 644 /etc/vendor.asc
fi
mkdir -p /srv/vendor/pool /root/build
cd /srv/vendor
find pool -type f ! -name 'lab-extra*' -delete

deb() { # deb NAME VERSION [DEPENDS]
	[ ! -e "pool/$1_$2.deb" ] || return 0
	mkdir -p "/root/build/$1/DEBIAN"
	head -c 300000 /dev/urandom >"/root/build/$1/$1.data"
	printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: Test <test@example.org>\n%bDescription: test\n' "$1" "$2" "${3:+Depends: $3\n}" >"/root/build/$1/DEBIAN/control"
	dpkg-deb -Znone --root-owner-group -b "/root/build/$1" "pool/$1_$2.deb" >/dev/null
}

debs() {
	deb lab-app "$version"
	deb lab-kernel "$version" "lab-kernel-$version"
	deb "lab-kernel-$version" 1
	deb lab-extra 1 lab-extra-lib
	deb lab-extra-lib 1
	deb lab-unused 1
	mkdir -p dists/lab-security/main/binary-all
	apt-ftparchive packages pool >dists/lab-security/main/binary-all/Packages
	cd dists/lab-security
	rm -f InRelease
	{
		echo "Date: $(date -Ru -d "$ago days ago")"
		echo "Valid-Until: $(date -Ru -d "$((ago - 7)) days ago")"
		apt-ftparchive -o APT::FTPArchive::Release::Suite=lab-security -o APT::FTPArchive::Release::Origin=Lab release . | grep -v ^Date:
	} >/root/Release
	gpg --clearsign -o InRelease /root/Release
}

rpm_() { # rpm_ NAME VERSION RELEASE [REQUIRES]
	printf 'Name: %s\nVersion: %s\nRelease: %s\nSummary: test\nLicense: none\nBuildArch: noarch\n%b%%description\ntest\n%%files\n' "$1" "$2" "$3" "${4:+Requires: $4\n}" >/root/build/spec
	[ -e "pool/$1-$2.rpm" ] || rpmbuild -bb --quiet --define '_rpmdir /srv/vendor/pool' --define '_build_name_fmt %%{NAME}-%%{VERSION}.rpm' /root/build/spec
}

advisory() { # advisory NAME VERSION RELEASE TYPE DAYS_AGO [MODULE]
	echo "<update from='lab' status='final' type='$4' version='1'><id>LAB-$1-$2</id><title>$1</title><issued date='$(date -u -d "$5 days ago" '+%F %T')'/>
<severity>Critical</severity><references><reference href='' id='CVE-2026-$2' type='cve' title='CVE-2026-$2'/></references><pkglist><collection short='lab'><name>lab</name>${6:-}
<package name='$1' version='$2' release='$3' epoch='0' arch='noarch' src=''><filename>$1-$2.rpm</filename></package></collection></pkglist></update>"
}

# The default baseline approves lab-app VERSION, and its successor only in a week.
rpms() {
	rpm_ lab-app "$version" 1
	rpm_ lab-app "$version.1" 1
	rpm_ lab-kernel "$version" 1 "lab-kernel-$version"
	rpm_ "lab-kernel-$version" 1 1
	rpm_ lab-extra 1 1 lab-extra-lib
	rpm_ lab-extra-lib 1 1
	rpm_ lab-unused 1 1
	for stream in 1 2; do
		rpm_ node "$stream.$version" 1.module
		printf -- '---\ndocument: modulemd\nversion: 2\ndata: {name: node, stream: "%s", version: 1, context: c, arch: noarch, summary: s, description: d,
  license: {module: [MIT]}, artifacts: {rpms: ["node-0:%s-1.module.noarch"]}}\n...\n' $stream "$stream.$version"
	done >/root/modules.yaml
	{
		echo '<updates>'
		advisory lab-app "$version" 1 security 30
		advisory lab-app "$version.1" 1 security 0
		advisory lab-kernel "$version" 1 security 30
		advisory node "1.$version" 1.module security 30 '<module name="node" stream="1" version="1" context="c" arch="noarch"/>'
		echo '</updates>'
	} >/root/updateinfo.xml
	rpmsign -D '_gpg_name test@example.org' -D '__gpg /usr/bin/gpg' --addsign pool/*.rpm >/dev/null 2>&1
	rm -rf repodata
	createrepo_c -q .
	modifyrepo_c /root/updateinfo.xml repodata
	modifyrepo_c /root/modules.yaml repodata
	gpg -a --detach-sign repodata/repomd.xml
}

"$1"s
