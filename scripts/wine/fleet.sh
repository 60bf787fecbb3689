#!/usr/bin/env bash
# Joins a Windows host under Wine to a Linux fleet on loopback, and uses it. test.sh runs
# this script in a new WINEPREFIX. PORT and the next two ports must be free.
set -euo pipefail
cd "$(dirname "$0")/../.."
fleet=$PWD/bin/fleet c=$WINEPREFIX/drive_c port=${PORT:-27790}
scripts/wine/go.sh build -o "$c/fleet.exe" .
scripts/wine/powershell.sh
scripts=$PWD/scripts/wine
mkdir -p "$WINEPREFIX/linux/www"
cd "$WINEPREFIX/linux"
exec </dev/null

linux() { FLEET_CREDENTIAL=credential timeout 120 "$fleet" "$@"; }
windows() { timeout 120 wine C:/fleet.exe "$@"; }

. "$scripts/check.sh"
check_failed() { failed=1; }
failed=0

"$fleet" init --name wine --root-key root.key --credential credential --node-name linux --data-dir "$PWD/data" \
	--listen "127.0.0.1:$port" --foreground >voter.log 2>&1 &
voter=$!
python3 -m http.server --bind 127.0.0.1 --directory www "$((port + 2))" >www.log 2>&1 &
www=$!
trap 'kill "$voter" "$www"; wait "$voter"' EXIT
TRIES=30 check "a Linux voter starts" 0 leader linux node ls
linux activation create 2>/dev/null | iconv -t UTF-16 >token # as Windows PowerShell saves it

check "join installs the service" 0 'service +ready' windows join --token-file token --node-name win --listen "127.0.0.1:$((port + 1))"
check "the service stops" 0 'stopped success' wine net stop fleet
check "status without an agent" 1 'no agent runs' windows status
check "the service is installed again" 0 'service +ready' windows agent --service
check "status through the pipe" 0 'quorum +reachable' windows status

for view in 'SOFTWARE' 'SOFTWARE\Wow6432Node'; do
	wine reg add "HKLM\\$view\\Microsoft\\Windows\\CurrentVersion\\Uninstall\\app" /v DisplayName /d "Café ${#view}" /f >/dev/null 2>&1
done
TRIES=10 check "inventory is collected" 0 . linux inventory collect win
check "applications of both registry views" 0 'Café 20.*Café 8' linux query "SELECT name FROM application WHERE node = 'win' ORDER BY 1"
check "services" 0 fleet linux query "SELECT name FROM service WHERE node = 'win' AND status = 'running'"
check "ports" 0 "$((port + 1))" linux query "SELECT port FROM port WHERE node = 'win'"

check "a command, after a warning" 0 'never been tested.*Windows_NT' linux run win -- 'Get-Content env:OS'
check "its output is UTF-8" 0 'É 日' linux run win -- "'é 日'.ToUpper()"
check "its exit code" 2 'exit(ed| code)? 7' linux run win -- 'exit 7'
check "its timeout" 2 TimedOut linux run win --timeout 5s -- 'Start-Sleep 600'
check "a step that Windows skips" 0 'will not run.*win +skipped: aws:runShellScript is not supported on Windows' \
	linux run win --document AWS-RunShellScript commands=true
check "a step that Linux skips" 0 'linux +skipped: it runs only on Windows' linux run linux --document AWS-RunPowerShellScript commands=dir
check "a command cannot stop its own service" 2 'cannot reinstall' linux run win -- "C:/fleet.exe agent --service; exit \$LASTEXITCODE"
check "nor can a session" 1 'cannot reinstall' linux exec win -- cmd /c 'C:\fleet.exe agent --service'
check "a session" 5 Windows_NT linux exec win -- cmd /c 'echo %OS% & exit 5'
# Wine gives the child of a pseudoconsole no standard handles.
terminal() { printf 'echo %%OS%%\rexit 6\r' | linux exec -t win -- cmd /c 'cmd <CONIN$ >CONOUT$ 2>&1'; }
check "a terminal" 6 Windows_NT terminal

mkdir -p files/sub
head -c 3M /dev/urandom >files/sub/é.bin
check "a copy" 0 'win: copied' linux cp files 'win:C:\data\'
check "it is not repeated" 0 'win: unchanged' linux cp files win:C:/data/
echo more >>files/sub/é.bin
check "a file is replaced" 0 'win: copied' linux cp files win:C:/data/
check "it is collected" 0 'win: copied' linux cp 'win:C:\data\files' back
check "it is intact" 0 identical diff -rs files back/win/files
touch "$c"/data/{a.log,B.LOG}
check "patterns ignore case" 0 '2 files' linux cp 'win:C:\data\*.log' logs
touch files/a files/A
check "names that would merge" 2 'only in case' linux cp files win:C:/data/

# shellcheck source=scripts/wine/documents.sh
. "$scripts/documents.sh"

check "an association" 0 . linux state put motd --node win --schedule 'rate(1 hour)' --document Fleet-File 'Path=C:\data\motd' Content=hello
TRIES=30 check "it writes its file" 0 hello cat "$c/data/motd"
check "a service is started" 0 Success linux run win --document Fleet-Service Name=Spooler State=running
check "it runs" 0 Spooler wine net start
check "a wrong service name" 2 'display name' linux run win --document Fleet-File Path=C:/data/motd Content=other 'Restart=Print Spooler'
check "it leaves the file alone" 0 hello cat "$c/data/motd"
check "brackets in a service name" 0 unchanged linux run win --document Fleet-Service 'Name=a[b]' State=stopped
check "a failed update search is unknown" 2 '[Uu]nknown' linux patch scan win
check "patching warns first" 64 'patching on Windows is experimental' linux patch install win
check "so does a window" 0 'patching on Windows is experimental' linux window put w --duration 1h --all --patch
check "so does an association" 0 'firewall rules on Windows' linux state put port --node win --schedule once --paused --document Fleet-Port Port=80
mkdir -p folder/runbooks
printf '%s\n' 'schemaVersion: "0.3"' 'mainSteps: [{name: wait, action: "aws:sleep", inputs: {Duration: PT1S}}]' >folder/runbooks/wait.yaml
check "so does a folder" 0 'if this targets win:' linux apply folder
check "so does a runbook" 0 'if this targets win:' linux runbook run wait
check "so does a new voter" 64 'win does not run Linux' linux quorum add win --root-key root.key

check "leave" 0 'service +stopped' windows leave --yes
check "uninstall" 0 removed windows uninstall --purge --yes
check "nothing remains" 2 'No such.*No such' ls "$c/ProgramData/fleet" "$c/Program Files/fleet"
exit $failed
