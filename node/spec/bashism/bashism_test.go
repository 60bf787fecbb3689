package bashism

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"fleet/node/fleet"
)

var bashScripts = []string{
	`a &>f && b`, `a &>>f`, `a >&f`, `a |& b`, `a <<<b`, `a <(b)`, `exec 200>f`, `exec {fd}>f`, `: </dev/tcp/$h/22`, `: >*.log`,
	`mkdir a/{b,c}`, `cp "$f"{,.bak}`, `for i in {1..3}; do :; done`, `rm [^a]*`, `dd of=~/x`, `cd ~-`,
	`[[ -e f ]]`, `((i++))`, `let i=1`, `for ((;;)); do :; done`, `function f { :; }`, `a-b() { :; }`, `time a | b`,
	`case a in a) ;& b) ;; esac`, `case a in [^b]) ;; esac`, `select a in b; do :; done`,
	`a=(1)`, `a+=b`, `a[1]=b`, `declare a`, `local -a b`, `export -f a`,
	`echo $'\t'`, `echo $"a"`, `echo ${a/b/c}`, `echo ${a:1}`, `echo ${a^^}`, `echo ${!a}`, `echo ${a[0]}`, `echo $(<f)`,
	`echo $RANDOM`, `rm -r "/b/$HOSTNAME"`, `mkdir a && cd $_`, `SECONDS=0; echo $SECONDS`, `HOSTNAME=$HOSTNAME a`,
	`echo $((RANDOM % 5))`, `echo $((2**3))`, `echo $((i++))`, `echo $((10#$m))`, `echo $[1]`,
	`source f`, `. f`, `. ./f a`, `pushd a`, `shopt -s dotglob`, `echo -e a`, `echo -n -e a`, `command echo -ne a`,
	`[ a == b ]`, `test ! -v a`, `set -euo pipefail`, `set -eE`, `read`, `read -p a -t 1 b`, `read -ra b`,
	`printf %q a`, `printf '\x41'`, `printf -v a b`, `kill -SIGHUP 1`, `kill %1`, `trap a ERR`, `type -p a`, `ulimit -u`,
	`eval 'a &>f'`, `trap 'rm {a,b}' EXIT`, "echo `a &>f`", "cat <<E; a\n$HOSTNAME\nE", "a &>f\nexit\n)(",

	`HOSTNAME=${HOSTNAME%%.*}; echo $HOSTNAME`, `echo $UID; UID=5`, `a && HOSTNAME=b; echo $HOSTNAME`, `(UID=5); echo $UID`,
	`if a; then UID=5; fi; echo $UID`, `UID=5 a; echo $UID`, `a | read UID; echo $UID`, `UID=5 & echo $UID`,
	`f() { UID=5; }; echo $UID`, `for UID in $a; do :; done; echo $UID`, `RANDOM=1; echo $RANDOM`, `read _ a; cd $_`,
	`echo .*`, `echo "$d"/.?`, `echo "a/."*`, `echo .*/b`, `echo .[!a]*`, `for f in .*; do :; done`,
	`cd rel*`, `cd a b`, `command cd -P -- r?`, `d="a b"; cd $d`, `d=r*; e=$d/a; cd $e`, `cd $(ls -d r*)`, `d=$(find .); cd $d`, `cd "$@"`,
	`GLOBIGNORE=c; echo *`, `export TMOUT=1`, `p="[^c]*"; echo $p`, `p='.*'; q=$p; echo $q`, `for p in '[^c]'; do echo $p; done`,
	`echo ${p:-[^c]*}`, `echo "${a#[^b]}"`, `p='[^c]'; case a in $p) ;; esac`, `set -- '[^c]'; echo $1`,
}

var otherScripts = []string{
	``, `uname -r`, `a >f 2>&1 &`, `a & >f`, `a >&2 3<&- 4>&$fd`, `[ "$a" = == ]`, `[ "$1" = -v ]`, `[ a -a b ]`,
	`echo -n a -e`, `echo 'a\nb'`, `printf '%s 100%%(a) \\x' %q`, `echo '&> [[ $RANDOM'`, `a # &>f`, "cat <<'E'\n$UID {a,b}\nE",
	`find . -exec a {} \;`, `awk '{print $1,$2}'`, `echo "{a,b}" \{a,b\} {a} {a..} {{WINDOW_ID}}`, `a={b,c}`, `rm [!a]*`, `grep '[^a]'`,
	`echo ${a:-b} ${a%c} ${#a} $((a + $#))`, `UID=5; echo $UID`, `read -r a UID; echo $UID`, `source() { :; }; source`,
	`export A=~/b`, `f() { local a=-r; }`, `set -eu -- -E`, `. /etc/os-release`, `trap 'rm f' EXIT INT`, `kill -HUP 1`,
	`time -v a | b`, `exec ls -l`, `bash -c 'a &>f'`, `echo "a`,
	"#!/bin/sh\na &>f", "# c\nusing namespace System\npushd a", "param()\npushd a",

	`export HOSTNAME=$(a) && echo $HOSTNAME`, `a && UID=5 && echo $UID`, `a | while read UID; do echo $UID; done`,
	`if a; then UID=5; else UID=6; fi; echo $UID`, `for UID in 1; do echo $UID; done`, `UID=5; eval 'echo $UID'`,
	`echo . .. .[!.]* .??* a.* "$a".* '.*' .\* ./*`, `case a in .*) ;; esac`, `echo ${a%.*}`, `p='[^c].*'; grep "$p"`,
	`cd $dir`, `cd -P -- "a b"`, `cd a\ b`, `d="a b"; cd "$d"`, `cd $(dirname $0)`, `for d in *; do cd $d; done`,
}

func TestSwitch(t *testing.T) {
	for _, script := range bashScripts {
		if Switch(script) != preamble+script {
			t.Errorf("%q does not run with bash", script)
		}
	}
	for _, script := range otherScripts {
		if Switch(script) != script {
			t.Errorf("%q was changed because of %q", script, Find(script))
		}
	}
}

func TestDeepNestingEndsTheSearch(t *testing.T) {
	deep := "echo $((" + strings.Repeat("(", 100_000) + "RANDOM" + strings.Repeat(")", 100_000) + "))"
	if got := Find(deep); got != "" {
		t.Errorf("the parser reached %q", got)
	}
}

func FuzzSwitch(f *testing.F) {
	for _, script := range bashScripts {
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script string) {
		switched := Switch(script)
		if Switch(switched) != switched || Typed(switched) != Typed(script) {
			t.Errorf("%q became %q", script, switched)
		}
	})
}

func TestPreamble(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs /bin/bash")
	}
	const script = `a=({x,y}); echo "${a[1]} $1"; exit 3`
	withoutBash := strings.ReplaceAll(preamble, "bin/bash", "bin/missing")
	linkToDash := strings.ReplaceAll(preamble, "bin/bash", "bin/dash")

	for _, tt := range []struct{ name, shell, script, want string }{
		{"sh", "sh", Switch(script), "y a b\n"},
		{"bash", "bash", Switch(script), "y a b\n"},
		{"no bash", "sh", withoutBash + "echo ran; exit 3", "fleet: bash is not installed; /bin/sh may misread this script\nran\n"},
		{"false bash", "sh", linkToDash + "exit 3", "fleet: bash is not installed; /bin/sh may misread this script\n"},
		{"PowerShell", "pwsh", preamble + "Write-Output ran; exit 3", "ran\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, program := range []string{tt.shell, "bash"} {
				if _, err := exec.LookPath(program); err != nil {
					t.Skip(err)
				}
			}
			path := filepath.Join(t.TempDir(), "my script.ps1")
			if err := os.WriteFile(path, []byte(tt.script), 0o600); err != nil {
				t.Fatal(err)
			}

			cmd := exec.Command(tt.shell, path, "a b")
			cmd.Env = append(os.Environ(), "POWERSHELL_TELEMETRY_OPTOUT=1")
			got, err := cmd.CombinedOutput()
			if string(got) != tt.want || cmd.ProcessState.ExitCode() != 3 {
				t.Errorf("got %q, %v; want %q and exit code 3", got, err, tt.want)
			}
		})
	}
}

func TestSwitchTask(t *testing.T) {
	const script = "a &>f"
	hook := func(first string) fleet.WindowTask {
		return fleet.WindowTask{Patch: fleet.PatchInstall, Parameters: map[string][]string{"Health": {first, script}}}
	}
	var (
		none     fleet.WindowTask
		typed    = fleet.WindowTask{Script: script}
		switched = fleet.WindowTask{Script: preamble + script}
		chosen   = fleet.WindowTask{Script: script, Parameters: map[string][]string{"shell": {"sh"}}}
		document = fleet.WindowTask{Document: "AWS-RunShellScript", Parameters: map[string][]string{"commands": {script}}}
	)

	for name, tt := range map[string]struct {
		task, stored, want fleet.WindowTask
		warnings           int
	}{
		"new":                    {typed, none, switched, 0},
		"stored with bash":       {typed, switched, switched, 0},
		"stored without bash":    {typed, typed, typed, 1},
		"put again with flags":   {switched, typed, typed, 1},
		"edited":                 {typed, fleet.WindowTask{Script: "b &>f"}, switched, 0},
		"shell chosen":           {chosen, switched, chosen, 0},
		"shell no longer chosen": {typed, chosen, switched, 0},
		"document":               {document, none, document, 0},
		"new hook":               {hook("b"), none, hook(preamble + "b"), 0},
		"stored hook":            {hook("b"), hook("b"), hook("b"), 1},
	} {
		got := SwitchTask(tt.task, []fleet.WindowTask{tt.stored})
		if !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}

		stored := []fleet.WindowTask{got}
		if warnings := Warnings("window w", stored); len(warnings) != tt.warnings {
			t.Errorf("%s: got the warnings %v, want %d", name, warnings, tt.warnings)
		}
		if again := SwitchTask(TypedTask(got), stored); !reflect.DeepEqual(again, got) {
			t.Errorf("%s: exported and applied, it became %+v", name, again)
		}
	}
}
