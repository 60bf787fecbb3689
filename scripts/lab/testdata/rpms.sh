#!/bin/sh
# rpms.sh base|updates: "base" sets a host up as a Red Hat-like system and installs some
# packages. "updates" publishes newer versions with their advisories.
set -eu
repo=/srv/rpms
mkdir -p $repo

rpm_() { # rpm_ NAME VERSION [LINE OF THE SPEC...]
	name=$1 version=$2
	shift 2
	{
		printf 'Name: %s\nVersion: %s\nRelease: 1\nSummary: for tests\nLicense: none\nBuildArch: noarch\n' "$name" "$version"
		requires='' scripts=''
		for line; do
			case $line in
			Requires:* | Provides:*) requires="$requires$line\n" ;;
			*) scripts="$scripts$line\n" ;;
			esac
		done
		printf "$requires"
		printf '%%description\nfor tests\n%%install\nmkdir -p %%{buildroot}/etc\necho "setting of %s" >%%{buildroot}/etc/%s.conf\n' "$version" "$name"
		printf "$scripts"
		printf '%%files\n%%config(noreplace) /etc/%s.conf\n' "$name"
	} >/root/$name.spec
	rpmbuild -bb --quiet --define "_rpmdir $repo" --define '_build_name_fmt %%{NAME}-%%{VERSION}.rpm' /root/$name.spec
}

advisory() { # advisory ID TYPE SEVERITY DATE NAME VERSION CVE
	cat <<XML
<update from="lab" status="final" type="$2" version="1"><id>$1</id><title>$5</title><issued date="$4"/><updated date="$4"/><severity>$3</severity>
<references><reference href="" id="$7" type="cve" title="$7"/></references>
<pkglist><collection short="lab"><name>lab</name><package name="$5" version="$6" release="1" epoch="0" arch="noarch" src=""><filename>$5-$6.rpm</filename></package></collection></pkglist></update>
XML
}

case $1 in
base)
	printf 'ID="rocky"\nID_LIKE="rhel centos fedora"\nVERSION_ID="9.4"\nPRETTY_NAME="Rocky Linux 9.4"\n' >/etc/os-release.new
	rm /etc/os-release # a link into /usr/lib
	mv /etc/os-release.new /etc/os-release
	mkdir -p /etc/rpm /var/lib/rpm /etc/yum.repos.d
	echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
	printf '[main]\ngpgcheck=0\nbest=True\nexcludepkgs=lab-held\n' >/etc/dnf/dnf.conf
	printf '[lab]\nname=lab\nbaseurl=file://%s\nmetadata_expire=1\n' $repo >/etc/yum.repos.d/lab.repo
	for name in critical secure fresh mended plain rejected held script needs asks; do rpm_ lab-$name 1.0; done
	rpm_ rocky-release 9.4 'Provides: system-release = 9.4' 'Provides: /bin/sh'
	rpm -i --nodeps $repo/*.rpm
	echo "changed by hand" >/etc/lab-asks.conf
	createrepo_c -q $repo
	;;
updates)
	for name in critical secure fresh mended plain rejected held asks; do rpm_ lab-$name 1.1; done
	rpm_ lab-script 1.1 '%%pre' 'exit 3'
	rpm_ lab-needs 1.1 'Requires: lab-nowhere'
	old='2026-01-02 03:04:05' today=$(date -u '+%Y-%m-%d %H:%M:%S')
	{
		echo '<?xml version="1.0" encoding="UTF-8"?><updates>'
		advisory LAB-2026:1 security Critical "$old" lab-critical 1.1 CVE-2026-1
		for name in secure rejected held script needs asks; do advisory LAB-2026:2-$name security Important "$old" lab-$name 1.1 CVE-2026-2; done
		advisory LAB-2026:3 security Important "$today" lab-fresh 1.1 CVE-2026-3
		advisory LAB-2026:4 bugfix None "$old" lab-mended 1.1 CVE-2026-4
		echo '</updates>'
	} >/root/updateinfo.xml
	createrepo_c -q $repo
	modifyrepo_c /root/updateinfo.xml $repo/repodata
	;;
esac
