#!/usr/bin/env bash
# Starts a five-node fleet on loopback, loads sample data and offers the web console
# and commands to try.
# Ctrl-C stops the fleet and deletes its data. It needs no root.
#
#   DEMO_ONCE=1       run the listed commands, then stop
#   FLEET=bin/fleet   the binary; built if missing
#   DEMO_NODES=5      number of nodes, at least 3
#   DEMO_QUORUM=3     number of voters
#   DEMO_WAIT=60      seconds to wait for the fleet to start
set -euo pipefail
cd "$(dirname "$0")/.."

fleet=${FLEET:-$PWD/bin/fleet}
nodes=${DEMO_NODES:-5}
quorum=${DEMO_QUORUM:-3}
wait=${DEMO_WAIT:-60}

# A credential of another fleet in the caller's environment must not be used.
unset "${!FLEET_@}"

say() { printf '\n== %s\n' "$*"; }

# show LINE prints a command line and runs it.
show() {
	printf '\n$ %s\n' "$1"
	eval "$1" </dev/null
}

if [ "$nodes" -lt 3 ]; then
	echo "demo: DEMO_NODES must be at least 3" >&2
	exit 64
fi
[ -x "$fleet" ] || make build

dir=$(mktemp -d "${TMPDIR:-/tmp}/fleet-demo.XXXXXX")
child=

cleanup() {
	status=$?
	trap - EXIT INT TERM
	if [ -n "$child" ] && kill -0 "$child" 2>/dev/null; then
		kill -TERM "$child" 2>/dev/null || true
		for _ in $(seq 100); do
			kill -0 "$child" 2>/dev/null || break
			sleep 0.1
		done
		if kill -0 "$child" 2>/dev/null; then
			echo "demo: the fleet did not stop within 10 s and was killed" >&2
			kill -KILL "$child" 2>/dev/null || true
			status=1
		fi
		wait "$child" 2>/dev/null || true
	fi
	# 130 and 143 mean SIGINT and SIGTERM, which are not failures.
	if [ "$status" -ne 0 ] && [ "$status" -ne 130 ] && [ "$status" -ne 143 ] && [ -s "$dir/fleet.log" ]; then
		echo "demo: last lines of the fleet's log:" >&2
		tail -n 30 "$dir/fleet.log" >&2
	fi
	[ "$(readlink bin/demo-env)" != "$dir/env" ] || rm bin/demo-env
	rm -rf "$dir"
	exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

say "Starting $nodes nodes, $quorum of them voters"
# In a process group of its own (set -m): Ctrl-C reaches only this script, which
# then stops the fleet once and waits for it.
set -m
"$fleet" dev --nodes "$nodes" --quorum "$quorum" --dir "$dir/fleet" >"$dir/fleet.log" 2>&1 &
child=$!
set +m

# The file is created atomically when the fleet is ready.
deadline=$((SECONDS + wait))
until [ -s "$dir/fleet/env" ]; do
	if ! kill -0 "$child" 2>/dev/null; then
		echo "demo: the fleet exited before it was ready" >&2
		child=
		exit 1
	fi
	if [ "$SECONDS" -ge "$deadline" ]; then
		echo "demo: the fleet was not ready within $wait s" >&2
		exit 1
	fi
	sleep 0.1
done

# The env file also puts this binary on PATH, so that the commands work as listed.
mkdir "$dir/bin"
ln -s "$(cd "$(dirname "$fleet")" && pwd)/$(basename "$fleet")" "$dir/bin/fleet"
{
	cat "$dir/fleet/env"
	echo "export PATH=$(printf %q "$dir/bin"):\"\$PATH\""
} >"$dir/env"
# shellcheck disable=SC1091
. "$dir/env"

say "Adding labels, a document, parameters, a secret, a compliance rule, desired state and a window"
cat >"$dir/greet.yaml" <<'YAML'
schemaVersion: "2.2"
description: Print a greeting and a stored parameter
parameters:
  Name: {type: String, default: world, allowedPattern: "[A-Za-z]+"}
mainSteps:
  - name: greet
    action: aws:runShellScript
    inputs:
      runCommand:
        - echo "Hello {{ Name }}, the app listens on port {{ssm:/app/port}}"
YAML
cat >"$dir/has-role.sql" <<'SQL'
-- title: Every host has a role label
-- severity: low
SELECT node FROM node WHERE labels->>'role' IS NULL
SQL
web=$(fleet node ls | awk 'NR == 2 { first = $1 } NR == 3 { print first "," $1 }')
{
	fleet node label '@*' env=dev role=db
	fleet node label "$web" role=web
	fleet param put /app/port=8080 /app/db/url=postgres://db1/app
	echo demo-password | fleet param put /app/db/password --secret
	fleet param grant /app/ --label role=web
	fleet document put "$dir/greet.yaml"
	fleet inventory collect
	fleet rule put "$dir/has-role.sql"
	fleet window put weekly-report --schedule 'cron(0 2 ? * SUN *)' --duration 1h --label role=db -- df -h
} >/dev/null

# Each web host needs a file of its own. One loses it, so that the console has a real problem to show.
for id in $(fleet node ls --label role=web -o name); do touch "$dir/app-$id.conf"; done
fleet state put app-config --label role=web --yes -- "ls $(printf %q "$dir")/app-\$FLEET_NODE_ID.conf" >>"$dir/fleet.log" 2>&1
rm "$dir/app-$id.conf"
fleet state run app-config --yes >>"$dir/fleet.log" 2>&1 || [ $? = 2 ]

# The demo's hosts are this machine, so the example is about one of its packages.
IFS=, read -r system version source < <(fleet query -o csv "SELECT PlatformId, PlatformVersion, Source FROM instance JOIN application USING (node_id)
	WHERE Name = 'bash' LIMIT 1" 2>/dev/null | sed -n 2p) || true
case ${system:-} in
debian) ecosystem=Debian:${version%%.*} ;;
ubuntu) ecosystem=Ubuntu:$version ;;
almalinux) ecosystem=AlmaLinux:${version%%.*} ;;
rocky) ecosystem="Rocky Linux:${version%%.*}" ;;
rhel) ecosystem="Red Hat:enterprise_linux:${version%%.*}" ;;
opensuse-leap) ecosystem="openSUSE:Leap $version" ;;
*) ecosystem= ;;
esac
cat >"$dir/example.json" <<JSON
{"id": "EXAMPLE-CVE-2099-0001", "modified": "$(date -u +%Y-%m-%dT%H:%M:%SZ)", "summary": "Example for the demo: not a real vulnerability",
 "affected": [{"package": {"ecosystem": "$ecosystem", "name": "${source:-}"}, "ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}]}]}]}
JSON

show 'fleet node ls'
show 'fleet run --all -- uname -s'

commands=(
	"fleet run --label role=web --document greet Name=Ada"
	"fleet run --all --concurrency 2 -- 'echo \$FLEET_NODE_ID'"
	"fleet command ls"
	"fleet param tree /app"
	"fleet param get /app/db/password"
	"fleet query \"SELECT labels->>'role' AS role, count(*) AS hosts FROM node GROUP BY 1\""
	"fleet compliance"
	"fleet status"
)
if fleet cve import "$dir/example.json" >/dev/null 2>&1; then
	commands+=("fleet cve show CVE-2099-0001")
else
	say "The example advisory is not shown: fleet cve does not cover this machine's distribution"
fi
# Sessions need an account with a login shell.
case $(getent passwd "$(id -u)" 2>/dev/null) in
'' | */nologin | */false) ;;
*) commands+=("fleet exec ${web%,*} -- uname -s" "fleet session ls") ;;
esac

if [ "${DEMO_ONCE:-}" = 1 ]; then
	for line in "${commands[@]}"; do
		case $line in
		"fleet compliance") show "$line" || [ $? = 2 ] ;; # it finds that problem
		*) show "$line" ;;
		esac
	done
	say "Done; stopping the fleet"
	exit 0
fi

console="fleet console --identity $(printf %q "$dir/fleet/auditor.key")"
mkdir -p bin
ln -sfn "$dir/env" bin/demo-env # the README names this path
say "The fleet is running. Try these in another terminal:"
echo
printf '    %s\n' ". $(printf %q "$PWD/bin/demo-env")" "$console" "${commands[@]}"
cat <<TEXT

Every node is this machine: commands really run here, as $(id -un).
One web host has lost a file on purpose, so the association app-config fails on it.
Patches are unknown, because a scan needs root and refreshes this machine's package lists.
Press Ctrl-C to stop the fleet and delete $dir.
TEXT
trap 'exit 0' INT
while [ -t 0 ] && read -rp $'\nPress Enter to open the web console. '; do
	eval "$console" || true # it has printed the reason
done
wait "$child"
