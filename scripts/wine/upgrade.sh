#!/usr/bin/env bash
# Upgrades a Windows host under Wine in a Linux fleet, and has bad upgrades rolled back. test.sh runs
# this script last, because it reboots WINEPREFIX. PORT and the next port must be free.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/wine/check.sh
fleet=$PWD/bin/fleet
c=$WINEPREFIX/drive_c
installed="$c/Program Files/fleet/fleet.exe"
port=${PORT:-27790}

mkdir "$WINEPREFIX/upgrade"
scripts/wine/go.sh build -o "$c/fleet.exe" .
scripts/wine/go.sh build -o "$WINEPREFIX/upgrade/broken.exe" ./scripts/wine/broken
cd "$WINEPREFIX/upgrade"
exec </dev/null

# Windows ignores bytes after the end of a binary, but they give it another digest.
cat "$c/fleet.exe" - <<<new >new.exe

linux() { FLEET_CREDENTIAL=credential timeout 400 "$fleet" "$@"; }
windows() { timeout 120 wine C:/fleet.exe "$@"; }
upgrade() { linux upgrade --exclude linux --yes "$@"; }
is_installed() { diff -s "$1" "$installed"; }
query_guard() { wine reg query 'HKLM\SYSTEM\CurrentControlSet\Services\fleet-upgrade'; }

# Each check depends on the earlier ones, so a failure ends the script.
check_failed() { exit 1; }

"$fleet" init --name wine --root-key root.key --credential credential --node-name linux --data-dir "$PWD/data" \
	--listen "127.0.0.1:$port" --foreground >voter.log 2>&1 &
voter=$!
trap 'kill "$voter"; wait' EXIT
TRIES=30 check "a Linux voter starts" 0 leader linux node ls
linux activation create >token 2>/dev/null

# Wine's firewall is a stub, so only the failure can be tested.
check "firewall rules are only for Windows" 64 'only for Windows' linux join --open-firewall
check "they need the service" 64 'applies only when' windows join --open-firewall --foreground
check "join warns if it cannot add them" 0 'not opened in Windows Firewall.*service +ready' \
	windows join --open-firewall --token-file token --node-name win --listen "127.0.0.1:$((port + 1))"
check "replacing a voter warns" 64 'win does not run Linux' linux quorum replace linux win --root-key root.key

TRIES=10 check "inventory is collected" 0 . linux inventory collect win
TRIES=10 check "the plan names a missing binary" 0 'no binary for windows/amd64' upgrade --file "$fleet" --dry-run
check "an upgrade" 0 '2 hosts run' linux upgrade --file "$fleet" --file new.exe --skip-unsupported --yes
check "the new binary is installed" 0 identical is_installed new.exe
TRIES=20 check "the guard removes itself" 1 'Unable to' query_guard

check "a binary that exits is rolled back" 2 'rolled back.*exited 3 times' upgrade --file broken.exe
check "the previous binary is installed" 0 identical is_installed new.exe

touch "$c/hang"
check "a binary that hangs is rolled back" 2 'rolled back.*within 20s' upgrade --file broken.exe --healthy-within 20s

# Cut the power during an upgrade. Then put the files in the state between its two renames, in which
# the service has no binary.
upgrade --file broken.exe >interrupted.log 2>&1 &
TRIES=60 check "another upgrade starts" 0 identical is_installed broken.exe
wineserver -k
wineserver -w
mv "$installed" "$installed.new"
wineserver -p
wine cmd /c exit >/dev/null 2>&1 # boots the prefix
TRIES=180 check "it is rolled back after a power failure" 0 'rolled back' cat interrupted.log
check "the missing binary is restored" 0 identical is_installed new.exe

check "a later upgrade succeeds" 0 '1 host runs' upgrade --file "$c/fleet.exe"
check "uninstall" 0 removed windows uninstall --purge --yes
check "no binary remains" 2 'No such' ls "$c/Program Files/fleet"
