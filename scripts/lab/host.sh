#!/bin/sh
# Boots one lab host, from its network link to its init process. Host.Boot starts it in a
# new network namespace inside those of world.sh:
#
#   host.sh wire DIR NAME NUMBER FAMILIES DISK INIT BASE IMAGES    set up the link, then run "root" in new namespaces
#   host.sh root ...                                   mount the root file system and start init
#
# FAMILIES is 4, 6 or 46, DISK the bytes of /var/lib/fleet, INIT systemd or none. BASE is the
# root that the host starts from, with a trailing slash. IMAGES is Options.Images.
set -eu
stage=$1 DIR=$2 NAME=$3 NUMBER=$4 FAMILIES=$5 DISK=$6 INIT=$7 BASE=$8 IMAGES=$9
shift
disk=$DIR/disks/$NAME
new=$DIR/disks/$NAME/root

wire() {
	# The other end of the link goes to the namespace of PID 1, which is world.sh.
	ip link add eth0 type veth peer name "$NAME" netns 1
	nsenter -t 1 -n ip link set "$NAME" master lab0 up
	ip link set lo up
	case $FAMILIES in
	*4*) ip addr add "10.77.0.$NUMBER/24" dev eth0 ;;
	esac
	case $FAMILIES in
	*6*) ip -6 addr add "fd77::$(printf %x "$NUMBER")/64" dev eth0 nodad ;;
	*) echo 1 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6 ;;
	esac
	ip link set eth0 up
	case $FAMILIES in
	*4*) ip route add default via 10.77.0.254 ;;
	esac
	case $FAMILIES in
	*6*) ip -6 route add default via fd77::fe ;;
	esac
}

# install creates a new host's disk as an overlay on the machine's root. Before the disk
# is used, it hides the machine's private files with whiteouts in the upper layer. A
# directory created over a whiteout later also hides everything below it.
install() {
	mkdir -p "$disk"
	if [ -z "$IMAGES" ]; then
		mount -t tmpfs -o mode=755,size=1g fleetlab "$disk"
	else
		truncate -s "$DISK" "$IMAGES/$NAME"
		mkfs.ext4 -q "$IMAGES/$NAME"
		mount -o loop,discard "$IMAGES/$NAME" "$disk"
		rm "$IMAGES/$NAME" # the space is freed when the lab ends
	fi
	mkdir "$disk/upper" "$disk/work" "$disk/root"
	mkdir -m 700 "$disk/data"
	[ -n "$IMAGES" ] || mount -t tmpfs -o "mode=700,size=$DISK" fleetlab "$disk/data"

	[ "$BASE" = / ] || return 0 # a test bed has nothing private
	for d in /* /.[!.]*; do
		case ${d#/} in
		bin | dev | etc | lib | lib32 | lib64 | libx32 | proc | run | sbin | sys | usr | var | '.[!.]*') ;;
		*) hide "$d" ;;
		esac
	done
	for d in $private; do
		hide "/$d"
	done
}

# private lists the machine's paths that are hidden from a host.
private="etc/fleet etc/ssh etc/ssl/private etc/sudoers.d etc/cron.d etc/systemd/system etc/machine-id
	var/log var/lib/fleet var/lib/postgresql var/lib/mysql var/lib/docker var/lib/containerd var/lib/systemd
	var/cache/fleet-beds var/mail var/spool var/tmp var/backups var/cache/debconf/passwords.dat usr/bin/fleet usr/local/bin"

hide() { # hide PATH
	[ -e "$1" ] || [ -L "$1" ] || return 0
	mkdir -p "$disk/upper$(dirname "$1")"
	mknod "$disk/upper$1" c 0 0
}

overlay() {
	mount -t overlay fleetlab -o "lowerdir=$BASE,upperdir=$disk/upper,workdir=$disk/work" "$new"
}

# personalise writes the host-specific files.
personalise() {
	(
		cd "$new"
		mkdir -p boot root tmp home mnt media srv opt usr/local/bin etc/fleet etc/ssl/private etc/systemd/system \
			var/log/journal var/log/apt var/lib/fleet var/lib/systemd var/spool var/tmp var/backups
		chmod 700 root etc/ssl/private var/lib/fleet
		chmod 1777 tmp var/tmp
		echo "$NAME" >etc/hostname
		printf '%s' "$DIR/$NAME" | md5sum | cut -c 1-32 >etc/machine-id
		cp "$DIR/hosts" etc/hosts
		: >etc/resolv.conf
		: >etc/fstab
		echo '* * none' >etc/fleet/support-end # results must not depend on today's date
		# Do not expose the machine's password hashes.
		sed -i -E 's/^([^:]+):[^:]*/\1:*/' etc/shadow
		cp "$DIR/fleet" usr/local/bin/fleet

		# Mask the units that would affect the machine or that need hardware.
		for unit in dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
			sys-kernel-config.mount sys-fs-fuse-connections.mount systemd-modules-load.service systemd-sysctl.service \
			systemd-udevd.service systemd-udev-trigger.service systemd-logind.service systemd-timesyncd.service \
			systemd-networkd.service systemd-update-utmp.service systemd-remount-fs.service systemd-oomd.service getty.target; do
			ln -sf /dev/null "etc/systemd/system/$unit"
		done
		ln -s /dev/null etc/systemd/system/slapd.service # its init script would start on every host
		ln -sf /lib/systemd/system/multi-user.target etc/systemd/system/default.target
	)
}

# kernel mounts the kernel file systems, with machine-wide settings read-only.
kernel() {
	mount -t proc proc "$new/proc"
	for p in sys sysrq-trigger; do
		[ -e "$new/proc/$p" ] || continue
		mount --bind "$new/proc/$p" "$new/proc/$p"
		mount -o remount,bind,ro "$new/proc/$p"
	done
	mount -t sysfs sysfs "$new/sys"
	mount -t tmpfs -o mode=755 tmpfs "$new/sys/fs/cgroup"
	while read -r type at options; do
		if [ "$BASE" != / ]; then # recent releases of systemd support only cgroup v2
			[ "$type" = cgroup2 ] || continue
			at=/sys/fs/cgroup
		fi
		mkdir -p "$new$at"
		mount -t "$type" ${options:+-o "$options"} cgroup "$new$at"
	done <"$DIR/hierarchies"
	mount -o remount,bind,ro "$new/sys"
	# Network settings belong to the host's own namespace.
	mount --bind "$new/proc/sys/net" "$new/proc/sys/net"
	mount -o remount,bind,rw "$new/proc/sys/net"
	# Programs use these values to detect a reboot.
	cat /proc/sys/kernel/random/uuid >"$disk/boot"
	mount --bind "$disk/boot" "$new/proc/sys/kernel/random/boot_id"
	sed "s/^btime .*/btime $(date +%s)/" /proc/stat >"$disk/stat"
	mount --bind "$disk/stat" "$new/proc/stat"

	mount -t tmpfs -o mode=755 tmpfs "$new/dev"
	for d in null zero full random urandom tty; do
		: >"$new/dev/$d"
		mount --bind "/dev/$d" "$new/dev/$d"
	done
	mkdir "$new/dev/pts" "$new/dev/shm" "$new/dev/mqueue"
	mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts "$new/dev/pts"
	mount -t tmpfs -o mode=1777 tmpfs "$new/dev/shm"
	ln -s pts/ptmx "$new/dev/ptmx"
	ln -s /proc/self/fd "$new/dev/fd"
	ln -s /proc/self/fd/0 "$new/dev/stdin"
	ln -s /proc/self/fd/1 "$new/dev/stdout"
	ln -s /proc/self/fd/2 "$new/dev/stderr"
	mount -t tmpfs -o mode=755 tmpfs "$new/run"
	mkdir "$new/run/lock" "$new/run/lab"
	mount -t tmpfs -o mode=1777 tmpfs "$new/tmp"
}

# drop removes the capabilities that would let a host affect the machine's clock, modules,
# hardware and kernel log.
drop="setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-wake_alarm --inh-caps=-all"

case $stage in
wire)
	wire
	# In a PID namespace, reboot(2) terminates init with SIGHUP. Start the host again in that
	# case.
	ended=129
	while [ $ended = 129 ]; do
		ended=0
		# The environment is cleared here, because the env of a test bed may not keep init's PID.
		env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
			unshare --mount --uts --ipc --cgroup --pid --fork --kill-child --propagation private \
			/bin/sh "$0" root "$@" || ended=$?
	done
	exit $ended
	;;
root)
	hostname "$NAME"
	overlay
	[ -e "$disk/installed" ] || { personalise; : >"$disk/installed"; }
	kernel
	mount --bind "$disk/data" "$new/var/lib/fleet"
	cd "$new"
	mkdir -p .old
	pivot_root . .old
	umount -l /.old
	rmdir /.old
	mount --make-shared /run # as on a real machine; systemd passes credentials to services through it
	# A file in the host's /run signals that setup is complete.
	: >/run/lab/up
	unset PWD OLDPWD
	if [ "$INIT" = systemd ]; then
		export container=fleetlab
		exec $drop -- /lib/systemd/systemd --log-target=journal --show-status=no
	fi
	exec $drop -- /bin/sh -c 'while :; do sleep 86400 & wait; done'
	;;
install)
	install
	;;
esac
