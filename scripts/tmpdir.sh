# shellcheck shell=sh
# Source this before tests that start a fleet. Unless TMPDIR is set, it puts temporary files
# in memory, for two reasons:
#
#   - Raft and the journal sync every write, which is slow on a disk.
#   - fleet warns and stores no packages when less than 5% of a disk is free, however large it is.

# The tests need 2 GiB, and run programs from their directories.
memory_can_hold_files() {
	findmnt -no OPTIONS /dev/shm 2>/dev/null | grep -qv noexec || return 1
	[ "$(df -k --output=avail /dev/shm | tail -n 1)" -gt 2097152 ]
}

if [ -z "${TMPDIR:-}" ] && memory_can_hold_files; then
	export TMPDIR=/dev/shm
fi
