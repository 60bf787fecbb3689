# shellcheck shell=bash
# Checks for the scripts in this folder. A script that sources this file defines check_failed.

# gives CODE PATTERN COMMAND...: the command has that exit code, and its output matches.
gives() {
	local code=0
	"${@:3}" >output 2>&1 || code=$?
	[ "$code" -eq "$1" ] && tr -d '\r' <output | grep -Ezq -- "$2"
}

# check NAME CODE PATTERN COMMAND...; TRIES repeats the command once a second.
check() {
	for _ in $(seq "${TRIES:-1}"); do
		if gives "${@:2}"; then
			echo "PASS $1"
			return
		fi
		sleep 1
	done
	echo "FAIL $1: expected exit code $2 and /$3/"
	cat output
	check_failed
}
