#!/bin/bash
# Builds the root of another system, unless it is cached, and prints its path: bed.sh NAME.
#
#   trixie   Debian 13 without Python, and with the security updates that are pending today
#   sid      Debian unstable with dnf5, which calls itself Fedora
#   selinux  trixie with a kernel and SELinux, and a disk image of it for a virtual machine
#   arm64    trixie for arm64, and a disk image and a kernel for a virtual machine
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
	trixie | sid | selinux | arm64) ;;
	*) echo "usage: bed.sh trixie|sid|selinux|arm64" >&2; exit 64 ;;
	esac
	main=$(mirror Debian) security=$(mirror Debian-Security)
	rm -rf --one-file-system "$root"
	"$name" >&2
	rm -f "$root/usr/sbin/policy-rc.d"
	: >"$root.done"
fi
echo "$root"
