#!/bin/sh
# patches.sh STAGE: builds and publishes packages on the mirror host. "host MIRROR
# NAME..." points a host at the mirror and installs the initial version of each NAME.
set -eu
repo=/srv/repo

# deb DIR NAME VERSION [CONTROL LINE...]: includes any files already in /root/build/NAME.
deb() {
	dir=$repo/$1 name=$2 version=$3
	shift 3
	tree=/root/build/$name
	mkdir -p "$tree/DEBIAN" "$tree/etc" "$tree/usr/share/$name" "$dir"
	{
		printf 'Package: %s\nVersion: %s\nArchitecture: all\nPriority: optional\nSection: misc\n' "$name" "$version"
		printf 'Maintainer: Test <test@example.org>\nDescription: for tests\n'
		for line; do printf '%s\n' "$line"; done
	} >"$tree/DEBIAN/control"
	echo "setting of $version" >"$tree/etc/$name.conf"
	echo "/etc/$name.conf" >"$tree/DEBIAN/conffiles"
	echo "$version" >"$tree/usr/share/$name/version"
	dpkg-deb -Znone --root-owner-group -b "$tree" "$dir/${name}_$version.deb" >/dev/null
}

# hook NAME SCRIPT TEXT: adds a maintainer script to the next version.
hook() {
	mkdir -p "/root/build/$1/DEBIAN"
	printf '#!/bin/sh\n%s\n' "$3" >"/root/build/$1/DEBIAN/$2"
	chmod 755 "/root/build/$1/DEBIAN/$2"
}

service() { # service NAME LINE [AFTER AN UPDATE]
	mkdir -p "/root/build/$1/lib/systemd/system"
	printf '[Service]\n%b\n[Install]\nWantedBy=multi-user.target\n' "$2" >"/root/build/$1/lib/systemd/system/$1.service"
	hook "$1" postinst "systemctl daemon-reload; systemctl enable -q $1; [ -n \"\$2\" ] || systemctl start $1; ${3:-true}"
}

# library: builds a library whose service keeps using the old version after an update.
library() {
	mkdir -p /root/build/lab-library/usr/lib/lab
	cat "$(find /lib/ /usr/lib -maxdepth 2 -name libdl.so.2 | head -n 1)" >/root/build/lab-library/usr/lib/lab/liblab.so
	service lab-library 'Environment=LD_PRELOAD=/usr/lib/lab/liblab.so\nExecStart=/bin/sleep infinity'
	deb "$1" lab-library "$2"
}

publish() {
	sleep 1 # the server compares modification times in whole seconds
	for suite in main:Lab:stable security:Lab-Security:stable-security; do
		dir=${suite%%:*} suite=${suite#*:}
		mkdir -p "$repo/$dir"
		cd "$repo/$dir"
		apt-ftparchive packages . >Packages
		apt-ftparchive -o APT::FTPArchive::Release::Label="${suite%:*}" -o APT::FTPArchive::Release::Suite="${suite#*:}" \
			-o APT::FTPArchive::Release::Origin=Lab release . >Release.new
		mv Release.new Release
	done
}

case $1 in
mirror)
	# Hosts have the machine's packages, so they need a source for a base system. apt never downgrades to this.
	deb main libc6 0.1
	for name in lab-secure lab-plain lab-rejected lab-held lab-script lab-preinst lab-asks lab-needs; do deb main $name 1.0; done
	service lab-daemon 'ExecStart=/bin/sleep infinity' 'systemctl restart lab-daemon || true'
	deb main lab-daemon 1.0
	library main 1.0
	printf '[Service]\nExecStart=/usr/bin/python3 -m http.server -d %s 8000\n[Install]\nWantedBy=multi-user.target\n' $repo >/etc/systemd/system/lab-mirror.service
	systemctl enable -q --now lab-mirror
	until ss -ltn | grep -q :8000; do sleep 0.2; done
	;;
host)
	mirror=$2
	shift 2
	rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/*
	for dir in main security; do echo "deb [trusted=yes] http://$mirror:8000/$dir ./"; done >/etc/apt/sources.list
	echo "Acquire::http::Proxy::$mirror \"DIRECT\";" >/etc/apt/apt.conf.d/zz-lab
	apt-get update
	NEEDRESTART_SUSPEND=1 DEBIAN_FRONTEND=noninteractive apt-get -y install "$@"
	exit
	;;
updates)
	for name in lab-secure lab-rejected lab-held; do deb security $name 1.1; done
	hook lab-script postinst 'echo "it cannot be set up" >&2; exit 3'
	deb security lab-script 1.1
	hook lab-preinst preinst 'exit 4'
	deb security lab-preinst 1.1
	hook lab-asks postinst 'printf "Go on? "; read answer || echo "nobody answers"; exit 0'
	deb security lab-asks 1.1
	deb security lab-needs 1.1 'Depends: lab-nowhere'
	deb main lab-plain 1.1
	;;
plain) deb main lab-plain 1.1 ;;
manual) # the manual shows these, so they are named like Debian's
	deb main varnish 7.1.1-1
	deb main logwatch 7.7-1
	;;
manual-updates)
	hook varnish postinst '! grep -qs typo /etc/varnish/default.vcl || { echo "syntax error in /etc/varnish/default.vcl" >&2; exit 1; }'
	deb security varnish 7.1.1-2
	deb main logwatch 7.7-2
	;;
step) # step VERSION: a large package that can be stopped at each step of its installation
	mkdir -p /root/build/lab-step/usr/share/lab-step
	head -c 4000000 /dev/urandom >/root/build/lab-step/usr/share/lab-step/data
	hook lab-step postrm '[ "$1" != upgrade ] || /root/stop-at unpack'
	hook lab-step postinst '[ -z "$2" ] || /root/stop-at configure'
	deb security lab-step "$2"
	;;
library) library security "$2" ;;
broken-daemon)
	service lab-daemon 'ExecStart=/bin/false' 'systemctl restart lab-daemon || true'
	deb security lab-daemon 1.1
	;;
late-crash) # late-crash VERSION: a service that fails once /run/crash exists
	service lab-daemon 'ExecStart=/bin/sh -c "until [ -e /run/crash ]; do sleep 0.2; done; exit 1"' 'systemctl try-restart lab-daemon'
	deb security lab-daemon "$2"
	;;
split-daemon) # split-daemon VERSION: as with Debian's PostgreSQL, the program and the unit are in two packages
	mkdir -p /root/build/lab-server/usr/lib/lab
	cp /bin/sleep /root/build/lab-server/usr/lib/lab/server
	deb security lab-server "$2"
	service lab-common 'ExecStart=/usr/lib/lab/server 1000000\nRestart=always'
	deb security lab-common 1.0 'Depends: lab-server'
	;;
db) # db VERSION [COMMAND]: a service that answers on port 5432 unless it is drained
	service lab-db "ExecStart=${3:-/usr/bin/python3 -m http.server -d /srv 5432}" '/root/stop-at configure; systemctl restart lab-db || true'
	deb security lab-db "$2"
	;;
kernel) # kernel VERSION: its script fails while /root/full exists, and the host never boots it
	modules=/root/build/linux-image-lab/lib/modules/99$(uname -r)
	[ "$2" = 1.0 ] || { mkdir -p "$modules" && touch "$modules/modules.dep"; }
	hook linux-image-lab postinst '! test -e /root/full || { echo "/boot: No space left on device" >&2; exit 1; }'
	deb security linux-image-lab "$2"
	;;
script) # script NAME VERSION POSTINST
	hook "$2" postinst "$4"
	deb security "$2" "$3"
	;;
mended-daemon)
	service lab-daemon 'ExecStart=/bin/sleep 1000000' 'systemctl restart lab-daemon || true'
	deb security lab-daemon 1.2
	;;
esac
publish
