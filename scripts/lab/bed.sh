#!/bin/bash
# Builds the root of another system, unless it is cached, and prints its path: bed.sh NAME.
#
#   trixie         Debian 13 without Python, and with the security updates that are pending today
#   sid            Debian unstable with dnf5, which calls itself Fedora
#   selinux        trixie with a kernel and SELinux, and a disk image of it for a virtual machine
#   arm64          trixie for arm64, and a disk image and a kernel for a virtual machine
#   hardened       trixie after OpenSCAP's remediation, with fapolicyd and the algorithms of the FIPS policy
#   hardened_rust  hardened with sudo-rs and the Rust coreutils
#   scap           not a root: a folder with the SCAP content of Debian unstable
#
# Lab hosts have no route to a mirror, so each root holds the signed indexes and the packages
# that its tests install. LAB_BEDS is the cache; delete it to get newer packages.
set -euo pipefail
beds=${LAB_BEDS:-/var/cache/fleet-beds}
name=$1 root=$beds/$1 arch=amd64
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PATH=/usr/sbin:/usr/bin:/sbin:/bin

# mirror LABEL prints the address that this machine's apt uses for an archive.
mirror() {
	# shellcheck disable=SC2016
	apt-get indextargets --format '$(REPO_URI)' "Label: $1" | sed -n 1p | grep . ||
		{ echo "bed.sh: apt has no source with the label $1; run apt-get update on Debian" >&2; return 1; }
}

inside() { unshare --mount --pid --fork --mount-proc="$root/proc" chroot "$root" "$@"; }

bootstrap() { # bootstrap SUITE PACKAGES
	debootstrap --arch="$arch" --variant=minbase --include="systemd,systemd-sysv,dbus,procps,iproute2,openssh-server,libpam-systemd,sudo,$2" "$1" "$root" "$main"
	printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
	chmod +x "$root/usr/sbin/policy-rc.d"
	printf '%s\n' 'Acquire::Check-Valid-Until false;' 'Acquire::Languages none;' >"$root/etc/apt/apt.conf.d/50bed"
	apt-config dump | grep -i '^Acquire::.*proxy' >"$root/etc/apt/apt.conf.d/51proxy" || true
}

sources() { # sources MAIN SECURITY
	printf 'deb %s trixie main\ndeb %s trixie-security main\n' "$1" "$2" >"$root/etc/apt/sources.list"
	inside apt-get -q update
}

fetch() { # fetch URL
	local path=${1/#"$security"/security/}
	path=$root/srv/mirror/${path/#"$main"/main/}
	path=$(printf %b "${path//%/\\x}")
	mkdir -p "${path%/*}"
	[ -e "$path" ] || /usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file "$1" "$path"
}

# carry copies the indexes, the pending updates and some more packages into the root.
carry() {
	local url
	sources "$main" "$security"
	for url in "${main}dists/trixie" "${security}dists/trixie-security"; do
		fetch "$url/InRelease"
		fetch "$url/main/binary-$arch/Packages.xz"
	done
	inside apt-get clean
	for url in $({ inside apt-get -qq --print-uris dist-upgrade && inside apt-get -qq --print-uris install "$@"; } | cut -d "'" -f 2); do
		fetch "$url"
	done
	chmod -R a+rX "$root/srv/mirror"
	sources file:/srv/mirror/main file:/srv/mirror/security
}

trixie() {
	bootstrap trixie ca-certificates,udev,kmod,curl
	carry hello sudo-rs tmux
}

sid() {
	bootstrap sid ca-certificates
	inside apt-get -qy --no-install-recommends install dnf5 rpm createrepo-c python3 apt-utils
	inside apt-get clean
	rm "$root/etc/os-release"
	printf '%s\n' ID=fedora VERSION_ID=43 'NAME="Fedora Linux"' >"$root/etc/os-release"
}

selinux() {
	cp -a "$("$0" trixie)" "$root"
	# Without the security archive, the kernel has an update pending.
	echo "deb $main trixie main" >"$root/etc/apt/sources.list"
	inside apt-get -q update
	inside apt-get -qy --no-install-recommends install linux-image-cloud-amd64 initramfs-tools zstd grub-pc-bin \
		selinux-basics selinux-policy-default policycoreutils policycoreutils-python-utils auditd
	carry hello
	prepare_machine /dev/vda

	inside useradd -m -s /bin/bash -p '*' lee
	inside semanage login -N -a -s user_u lee
	inside sh -c 'cp -r /root/.ssh /home/lee && chown -R lee: /home/lee/.ssh'

	# The boot loader reads the kernel from the disk, so that a reboot starts an updated one.
	printf '%s\n' 'linux (hd0)/vmlinuz root=/dev/vda rw console=ttyS0 quiet mitigations=off security=selinux enforcing=1' \
		'initrd (hd0)/initrd.img' boot >"$root/tmp/grub.cfg"
	inside grub-mkimage -O i386-pc -p '(hd0)/' -c /tmp/grub.cfg -o /tmp/core.img biosdisk ext2 linux boot
	cat "$root/usr/lib/grub/i386-pc/lnxboot.img" "$root/tmp/core.img" >"$root.grub"
	rm "$root"/tmp/{grub.cfg,core.img}

	chroot "$root" setfiles -F /etc/selinux/default/contexts/files/file_contexts /
	write_disk
}

# Debian's stable releases have no content with CIS profiles.
scap() {
	local package
	mkdir -p "$root"
	/usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file "${main}dists/sid/main/binary-$arch/Packages.xz" "$root/Packages.xz"
	package=$(xzcat "$root/Packages.xz" | sed -n 's,^Filename: \(.*/ssg-debian_.*\),\1,p' | tail -n 1)
	/usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file "$main$package" "$root/ssg.deb"
	dpkg-deb --fsys-tarfile "$root/ssg.deb" | tar -xC "$root" --transform 's,.*/,,' --wildcards '*/ssg-debian1[23]-ds.xml'
	rm "$root/Packages.xz" "$root/ssg.deb"
}

# confined is like inside, for programs that would also change the running kernel: its settings,
# modules, firewall, mounts and audit rules. They can change only the root's files.
confined() {
	# shellcheck disable=SC2016
	unshare --mount --pid --uts --ipc --fork --mount-proc="$root/proc" sh -ec '
		mount -o remount,bind,ro "$0/proc"
		exec setpriv --bounding-set=-all,+chown,+dac_override,+dac_read_search,+fowner,+fsetid,+kill,+setfcap,+setgid,+setuid,+sys_chroot \
			--inh-caps=-all chroot "$0" "$@"' "$root" "$@"
}

hardened() {
	local profile
	cp -a "$("$0" trixie)" "$root"
	cp "$("$0" scap)/ssg-debian13-ds.xml" "$root/srv"
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
	echo "deb $main trixie main" >"$root/etc/apt/sources.list" # keeps the security updates pending
	inside apt-get -q update
	# Without linux-base, the content takes the root for a container and skips most rules.
	confined apt-get -qy --no-install-recommends install linux-base openscap-scanner python3 tmux sudo-rs rust-coreutils fapolicyd

	# Neither of the two strictest profiles includes the other.
	for profile in anssi_bp28_high cis_level2_server; do
		confined oscap xccdf eval --remediate --progress --profile "$profile" /srv/ssg-debian13-ds.xml >"$root/srv/$profile.log" || [ $? = 2 ]
	done
	carry hello
	restrict_to_fips_algorithms
	enable_fapolicyd
}

# Debian has no crypto policies, so this sets the lists of RHEL's policy FIPS, which omit Ed25519.
restrict_to_fips_algorithms() {
	local keys=ecdsa-sha2-nistp256,ecdsa-sha2-nistp384,ecdsa-sha2-nistp521,rsa-sha2-256,rsa-sha2-512
	printf '%s\n' "HostKeyAlgorithms $keys" "PubkeyAcceptedAlgorithms $keys" \
		'KexAlgorithms ecdh-sha2-nistp256,ecdh-sha2-nistp384,ecdh-sha2-nistp521' \
		'Ciphers aes256-gcm@openssh.com,aes256-ctr,aes128-gcm@openssh.com,aes128-ctr' \
		'MACs hmac-sha2-256-etm@openssh.com,hmac-sha2-512-etm@openssh.com,hmac-sha2-256,hmac-sha2-512' |
		install -m 644 /dev/stdin "$root/etc/ssh/ssh_config.d/fips.conf"
	install -m 600 "$root/etc/ssh/ssh_config.d/fips.conf" "$root/etc/ssh/sshd_config.d"
	sed -i -E '/^(MACs|KexAlgorithms|Ciphers) /d' "$root/etc/ssh/sshd_config" # the remediation's lists would come first

	sed -i 's/^\[openssl_init\]$/&\nssl_conf = fips_ssl/' "$root/etc/ssl/openssl.cnf"
	printf '%s\n' '[fips_ssl]' 'system_default = fips_policy' '[fips_policy]' \
		'Ciphersuites = TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256' 'Groups = secp256r1:secp384r1:secp521r1' \
		'SignatureAlgorithms = ECDSA+SHA256:ECDSA+SHA384:ECDSA+SHA512:rsa_pss_rsae_sha256:rsa_pss_rsae_sha384:RSA+SHA256:RSA+SHA384' \
		>>"$root/etc/ssl/openssl.cnf"
}

# The rules and the sources of trust are RHEL's default.
# A lab host's root is an overlay, and its data directory ext4.
# The daemon watches only those mounts of its own namespace, so it cannot affect the machine.
enable_fapolicyd() {
	mkdir -p "$root/etc/fapolicyd/rules.d"
	cp "$root"/usr/share/fapolicyd/sample-rules/{10,20,21,30,40,41,42,70,72,90,95}-*.rules "$root/etc/fapolicyd/rules.d"
	sed -i -E 's/^watch_fs .*/watch_fs = overlay,ext4/; s/^integrity .*/integrity = sha256/; s/^trust .*/&,file/' "$root/etc/fapolicyd/fapolicyd.conf"
	# Changing its user needs CAP_SYS_RESOURCE, which a container can lack.
	sed -i -E 's/^(uid|gid) .*/\1 = root/' "$root/etc/fapolicyd/fapolicyd.conf"
	inside systemctl enable fapolicyd
}

# sudo-rs lacks several of the settings that the remediation adds for sudo.
hardened_rust() {
	local program
	cp -a "$("$0" hardened)" "$root"
	sed -i -E '/^Defaults (ignore_dot|noexec|requiretty|umask|logfile)/d' "$root/etc/sudoers"
	ln -sf sudo-rs "$root/usr/bin/sudo"
	for program in "$root"/usr/lib/cargo/bin/coreutils/*; do
		program=${program##*/}
		if grep -qFx "/usr/bin/$program" "$root/var/lib/dpkg/info/coreutils.list"; then
			ln -sf coreutils "$root/usr/bin/$program"
		fi
	done
}

arm64() {
	local package release
	if [ ! -e /proc/sys/fs/binfmt_misc/qemu-aarch64 ]; then
		echo "bed.sh: cannot run arm64 programs; install qemu-user-static, and start systemd-binfmt" >&2
		return 1
	fi
	arch=arm64
	export QEMU_CPU=cortex-a72 # newer models have pointer authentication, which is slow to emulate
	bootstrap trixie udev,kmod

	# The kernel is unpacked, not installed, because building an initramfs takes the emulator many
	# minutes. It needs none, since it has the drivers for NVMe and ext4 built in.
	sources "$main" "$security"
	package=$(inside apt-cache depends linux-image-cloud-arm64 | sed -n 's/.*Depends: \(linux-image-.*\)/\1/p')
	release=${package#linux-image-}
	inside sh -c "cd /tmp && apt-get -q download $package"
	dpkg-deb -x "$root"/tmp/linux-image-*.deb "$root/tmp/kernel"
	mv "$root/tmp/kernel/boot/vmlinuz-$release" "$root.kernel"
	cp -a "$root/tmp/kernel/usr/lib/modules" "$root/usr/lib/"
	rm -r "$root/tmp/kernel" "$root"/tmp/linux-image-*.deb
	inside depmod "$release"

	carry hello
	prepare_machine /dev/nvme0n1
	write_disk
}

# prepare_machine DISK configures a virtual machine's name, network and root's SSH key.
prepare_machine() {
	rm -f "$root/usr/sbin/policy-rc.d" "$root.key"
	echo vm >"$root/etc/hostname"
	mkdir -p "$root/etc/fleet"
	echo '* * none' >"$root/etc/fleet/support-end" # results must not depend on today's date
	echo "$1 / ext4 defaults 0 0" >"$root/etc/fstab"
	printf '%s\n' '[Match]' Type=ether '[Network]' Address=10.77.0.201/24 Gateway=10.77.0.254 >"$root/etc/systemd/network/lab.network"
	inside systemctl enable systemd-networkd
	inside systemctl mask systemd-network-generator.service serial-getty@{ttyS0,ttyAMA0}.service apt-daily.timer apt-daily-upgrade.timer
	ssh-keygen -q -t ed25519 -N '' -C lab -f "$root.key"
	install -D -m 600 "$root.key.pub" "$root/root/.ssh/authorized_keys"
}

write_disk() {
	rm -f "$root.img"
	mke2fs -q -t ext4 -d "$root" "$root.img" 4G
}

mkdir -p "$beds"
exec 9>"$root.lock"
flock 9
if [ ! -e "$root.done" ]; then
	case $name in
	trixie | sid | selinux | arm64 | hardened | hardened_rust | scap) ;;
	*) echo "usage: bed.sh trixie|sid|selinux|arm64|hardened|hardened_rust|scap" >&2; exit 64 ;;
	esac
	main=$(mirror Debian) security=$(mirror Debian-Security)
	rm -rf --one-file-system "$root"
	"$name" >&2
	rm -f "$root/usr/sbin/policy-rc.d"
	: >"$root.done"
fi
echo "$root"
