#!/bin/sh
# Removes a lab: its processes (found by cgroup, never by name), and with them its
# namespaces and mounts, then its cgroups and its directory. Nothing else is touched.
# Every lab is removed by this script, so cleanup after a failure uses the same code as
# normal cleanup.
#
#   clean.sh NAME             remove one lab
#   clean.sh --on-eof NAME    wait for the end of the standard input, then remove it
#   clean.sh --dead           remove all labs whose test process is gone
#   clean.sh --all            remove all labs, running ones too
set -u

PREFIX=fleetlab-

groups() { # groups NAME: its control groups in every hierarchy
	find /sys/fs/cgroup -type d -name "$1" 2>/dev/null || true # other groups may vanish meanwhile
}

procs() { # procs NAME: every process of it, in any of its hierarchies
	for g in $(groups "$1"); do
		find "$g" -name cgroup.procs -exec cat {} + 2>/dev/null
	done | sort -un
}

remove() { # remove NAME
	case $1 in
	$PREFIX[0-9]*-[0-9]*) ;;
	*) echo "clean.sh: $1 is not the name of a lab" >&2; return 1 ;;
	esac
	# Forked children inherit the cgroups and are killed in a later round. The hosts' init
	# processes die first, each with its whole PID namespace.
	tries=0
	while pids=$(procs "$1") && [ -n "$pids" ]; do
		# A process may have exited already.
		kill -9 $pids 2>/dev/null
		tries=$((tries + 1))
		if [ $tries -gt 200 ]; then
			echo "clean.sh: $1: cannot kill these processes:" $pids >&2
			return 1
		fi
		sleep 0.05
	done
	tries=0
	while g=$(groups "$1") && [ -n "$g" ]; do
		# A cgroup stays busy briefly after its last process exits.
		find $g -depth -type d -exec rmdir {} + 2>/dev/null
		tries=$((tries + 1))
		if [ $tries -gt 200 ]; then
			echo "clean.sh: $1: cannot remove" $g >&2
			return 1
		fi
		[ -z "$(groups "$1")" ] || sleep 0.05
	done
	rm -rf "/run/$1"
}

every() { # list all labs that still have resources
	{
		find /run -maxdepth 1 -type d -name "$PREFIX[0-9]*-[0-9]*" 2>/dev/null
		groups "$PREFIX[0-9]*-[0-9]*"
	} | sed 's#.*/##' | sort -u
}

alive() { # alive NAME: the test process that made it still runs
	pid=${1#"$PREFIX"}
	kill -0 "${pid%%-*}" 2>/dev/null
}

case ${1-} in
--on-eof)
	trap '' HUP INT TERM
	cat >/dev/null
	remove "$2"
	;;
--dead | --all)
	status=0
	for name in $(every); do
		if [ "$1" = --dead ] && alive "$name"; then
			echo "clean.sh: $name is running: left alone" >&2
			continue
		fi
		remove "$name" && echo "removed $name" || status=1
	done
	exit $status
	;;
"$PREFIX"*) remove "$1" ;;
*)
	echo "usage: clean.sh NAME | --on-eof NAME | --dead | --all" >&2
	exit 64
	;;
esac
