#!/bin/sh
# The init process of the outer PID, mount and network namespace that contains all of a
# lab's hosts. When it exits, they are all killed. It creates the bridge between the hosts
# and the rules for partitions. Started by lab.New: world.sh DIR.
set -eu
DIR=$1

mount -t proc proc /proc
# The hosts' disks, which persist across power cycles.
mount -t tmpfs -o mode=700 fleetlab "$DIR/disks"

ip link set lo up
ip link add lab0 type bridge mcast_snooping 0
echo 0 >/proc/sys/net/ipv6/conf/lab0/accept_dad
ip addr add 10.77.0.254/24 dev lab0
ip -6 addr add fd77::fe/64 dev lab0 nodad
ip link set lab0 up

# Partitions are per-direction rules in the bridge, where hosts cannot see or undo them.
# ARP and neighbor discovery always pass, or a one-way partition would soon block both
# directions.
nft -f - <<'NFT'
table bridge lab {
	set cut { type ifname . ifname; }
	chain forward {
		type filter hook forward priority 0; policy accept;
		meta protocol arp accept
		icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
		iifname . oifname @cut drop
	}
}
NFT

: >"$DIR/ready"
# From here on, this process only reaps orphans.
while :; do
	sleep 86400 &
	wait
done
