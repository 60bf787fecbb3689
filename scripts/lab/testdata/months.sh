#!/bin/bash
# months.sh VENDOR NAME=VERSION...: adds security updates to the repository /srv/vendors/VENDOR, for
# both apt and dnf. Earlier versions stay. To rotate the vendor's key, first remove /root/keys/VENDOR.
set -euo pipefail
vendor=$1
shift
export GNUPGHOME=/root/keys/$vendor
mkdir -p "/srv/vendors/$vendor/pool" /root/build/deb/DEBIAN /etc/vendors
cd "/srv/vendors/$vendor"

if [ ! -e "$GNUPGHOME" ]; then
	mkdir -p "$GNUPGHOME"
	gpg -q --batch --passphrase '' --quick-gen-key test@example.org rsa2048 sign never
	gpg -a --export >"/etc/vendors/$vendor.asc"
	chmod -R a+rX /etc/vendors
fi

build_deb() { # NAME VERSION SCRIPT
	cat >/root/build/deb/DEBIAN/control <<-END
		Package: $1
		Version: $2
		Architecture: all
		Maintainer: Test <test@example.org>
		Description: test
	END
	printf '#!/bin/sh\n%s\n' "$3" >/root/build/deb/DEBIAN/postinst
	chmod 755 /root/build/deb/DEBIAN/postinst
	dpkg-deb -Znone --root-owner-group -b /root/build/deb "pool/$1_$2.deb"
}

build_rpm() { # NAME VERSION SCRIPT
	cat >/root/build/spec <<-END
		Name: $1
		Version: $2
		Release: 1
		Summary: test
		License: none
		BuildArch: noarch
		%description
		test
		%post -p <lua>
		assert($3)
		%files
	END
	rpmbuild -bb --quiet -D "_rpmdir $PWD/pool" -D "_build_name_fmt $1_$2.rpm" /root/build/spec
	rpmsign -D '_gpg_name test@example.org' -D '__gpg /usr/bin/gpg' --addsign "pool/$1_$2.rpm"

	# The default baseline approves a fix only after a week.
	cat >>advisories <<-END
		<update from='lab' status='final' type='security' version='1'><id>LAB-$1-$2</id><title>$1</title>
		<issued date='$(date -u -d '8 days ago' '+%F %T')'/><severity>Critical</severity><pkglist><collection short='lab'>
		<package name='$1' version='$2' release='1' epoch='0' arch='noarch'><filename>$1_$2.rpm</filename></package>
		</collection></pkglist></update>
	END
}

for package; do
	script=true # valid in both sh and Lua
	if [ "$package" = lab-bad=2 ]; then
		script=false
	fi
	build_deb "${package%=*}" "${package#*=}" $script
	build_rpm "${package%=*}" "${package#*=}" $script
done

rm -rf dists repodata
suite=dists/lab-security
mkdir -p $suite/main/binary-all
apt-ftparchive packages pool >$suite/main/binary-all/Packages
apt-ftparchive -o APT::FTPArchive::Release::Suite=lab-security -o APT::FTPArchive::Release::Origin=Lab release $suite >/root/Release
gpg --clearsign -o $suite/InRelease /root/Release

echo "<updates>$(cat advisories)</updates>" >/root/updateinfo.xml
createrepo_c -q .
modifyrepo_c /root/updateinfo.xml repodata
gpg -a --detach-sign repodata/repomd.xml
gpgconf --kill gpg-agent
