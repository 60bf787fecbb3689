package document

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// checkDataOf binds a one-step document that has the parameter P, and calls CheckData with P
// marked as untrusted.
func checkDataOf(t *testing.T, declaration, action, inputs, value string) error {
	t.Helper()
	d := parse(t, fmt.Sprintf(`{"schemaVersion": "2.2", "parameters": {"P": %s, "Own": {"type": "String", "default": "{"}},
		"mainSteps": [{"name": "s", "action": %q, "inputs": %s}]}`, declaration, action, inputs))
	return CheckData(d, map[string][]string{"P": {value}}, []string{"P"})
}

func wantRefusal(t *testing.T, what string, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}

// Documents and inline runbook scripts reject untrusted values in the same shell contexts,
// even if the value has no special characters.
func TestUntrustedPlaces(t *testing.T) {
	for _, c := range []struct{ script, want string }{
		{`echo "@"`, ""},
		{`systemctl restart @`, ""},
		{`sudo -u app systemctl restart "@"`, ""},
		{`timeout 5 env A="@" curl "http://web/@"`, ""},
		{`x="@"; [ "$x" -gt 3 ] && echo "${x%.*}" $((${#x} + 1))`, ""},
		{`for h in @; do ping "$h"; done`, ""},
		{`echo "@" | sed -n p | awk '{print $1}' | python3 -m json.tool | sudo tee f`, ""},
		{`echo "@" | while read line; do echo "$line"; done`, ""},
		{`sh -c 'echo "$1"' _ "@"`, ""},
		{`bash -x deploy.sh "@"`, ""},
		{`export A="@"`, ""},
		{"cat <<EOF\nname=@\nEOF", ""},
		{"# @", ""},
		{`n=$(echo "@" | wc -l); echo $((n + 1))`, ""},
		{`n=$(grep -c -- "@" /var/log/x); [[ $n -gt 0 ]]`, ""},

		{`awk -F : -v n="@" '$1 == n' f`, ""},
		{`x="@"; awk -v n="$x" '$1 == n' f`, ""},
		{`set -- "@"; echo "$1" $((1 + $#))`, ""},
		{`log() { echo "$1"; }; run() { $1; }; log "@"; run ls; $1`, ""},
		{`retry() { $* || $*; }; retry curl "@"`, ""},
		{`f() { sleep $(($1 * 2)); echo "$2"; }; f 3 "@"`, ""},
		{`step() { echo "$1"; shift; $1; }; step "@" ls`, ""},
		{`read -r line <<< "@"; $REPLY`, ""},
		{`printf -v x %s "@"; echo "$x"`, ""},

		{`f() { eval "$1"; }; f "@"`, "$1 comes from"},
		{`g() { $*; }; function f { local a=$2; g "$a"; }; f 1 "@"`, "$* comes from"},
		{`f() { for a; do $a; done; }; f "@"`, "$a comes from"},
		{`f() { getopts c: o; $OPTARG; }; f "-c@"`, "$OPTARG comes from"},
		{`read -r <<< "@"; eval "$REPLY"`, "$REPLY comes from"},
		{`echo "@" | { read -p name; $REPLY; }`, "$REPLY comes from"},
		{`mapfile -t <<< "@"; ${MAPFILE[0]}`, "$MAPFILE comes from"},
		{`printf -v x %s "@"; eval "$x"`, "$x comes from"},
		{`builtin printf -v'x[0]' %s "@"; $x`, "$x comes from"},
		{`printf -v PATH %s "@"; ls`, "in PATH"},
		{`: "${x:=@}"; $x`, "comes from"},

		{`awk -v n=@ '$1 == n'`, `argument of awk: write awk -v name="VALUE"`},
		{`x="@"; awk -v n=$x '$1 == n'`, "argument of awk"},
		{`awk -v @="1" '$1 == n'`, "argument of awk"},
		{`ssh web awk -v n="@" 1`, "argument of ssh: run the step on that host"},
		{`set -- "@"; eval "$1"`, "$1 comes from"},
		{`set -- "@"; shift; $*`, "$* comes from"},
		{`[[ @ -gt 5 ]]`, "numeric comparison: use single brackets"},
		{`su nobody -c "echo @"`, "argument of su: use RunAs"},
		{"cat <<'EOF'\n@\nEOF", "remove the delimiter's quotes"},
		{`@`, "command name"},
		{`A=1 "@" x`, "command name"},
		{`/opt/@/run`, "command name"},
		{`$(echo "@")`, "command name"},
		{`sudo -n -u app @`, "command name"},
		{`sudo -u @ id`, "command name"},
		{`timeout 5s nohup "@"`, "command name"},
		{`flock /lock @`, "command name"},
		{`find . -exec @ \;`, "command name"},
		{`a="@"; b=$a; $b`, "$b comes from"},
		{`f() { $b; }; a="@"; b=$a; f`, "$b comes from"},
		{`for c in @; do $c; done`, "$c comes from"},
		{`echo "@" | while read -r c; do $c; done`, "$c comes from"},
		{`read a n <<< "@"; echo $((n + 1))`, "arithmetic"},
		{`echo '@'`, "single quotes"},
		{`echo \@`, "after a backslash"},
		{`eval "@"`, "argument of eval"},
		{`eval echo "@"`, "argument of eval"},
		{`\eval "$(echo "@")"`, "argument of eval"},
		{`. "@"`, "argument of ."},
		{`sh -c "echo @"`, "argument of sh"},
		{`"$SHELL" -c "@"`, "argument of $"},
		{`bash -o pipefail "@"`, "argument of bash"},
		{`python3.11 -c "@"`, "argument of python"},
		{`sed -i "@" f`, "argument of sed"},
		{`awk -F , "@"`, "argument of awk"},
		{`ssh web echo "@"`, "argument of ssh"},
		{`x="@"; docker exec c sh -c "$x"`, "argument of sh"},
		{`echo "@" | sudo sh`, "input of sh"},
		{`echo "@" | base64 -d | bash -s x`, "input of bash"},
		{`echo "@" | xargs -I{} sh -c 'echo {}'`, "input of sh"},
		{`bash <<< "@"`, "input of bash"},
		{`bash <(echo "@")`, "argument of bash"},
		{`echo $((@ + 1))`, "arithmetic"},
		{`n="@"; echo $((n + 1))`, "arithmetic"},
		{`echo "${a:@}"`, "arithmetic"},
		{`n=$(wc -l "@"); echo $((n + 1))`, "arithmetic"},
		{`a[@]=1`, "arithmetic"},
		{`n="@"; [[ $n -gt 1 ]]`, "arithmetic"},
		{`declare -i n="@"`, "name or type of a variable"},
		{`export "@"`, "name or type of a variable"},
		{`read "@"`, "name or type of a variable"},
		{`[[ -v @ ]]`, "name or type of a variable"},
		{`n="@"; echo "${!n}"`, "would evaluate it"},
		{`PATH="@" ls`, "in PATH"},
		{"#!/bin/sh -@\ntrue", "#! line"},
		{"#!/usr/bin/python3\nprint(\"@\")", "script for python3: pass it in the environment"},
		{`echo "@`, "cannot be parsed"},
	} {
		inputs := asJSON(map[string]any{"runCommand": []any{strings.ReplaceAll(c.script, "@", "{{ P }}")}})
		wantRefusal(t, "document "+c.script, checkDataOf(t, `{"type": "String"}`, "aws:runShellScript", inputs, "x"), c.want)
		err := composeAt(c.script, false)
		wantRefusal(t, "runbook "+c.script, err, c.want)
		if at, ok := errors.AsType[*placeError](err); ok {
			for _, err := range []error{errUntrustedValue("{{ checkService.Output }}", at.where), errSpecialCharacters("{{ ServiceName }}", at.where)} {
				if reason := "step restartService: Parameters: commands: " + err.Error(); len(reason) > 250 {
					t.Errorf("a run would cut %q", reason)
				}
			}
		}
	}
}

func TestScriptAnalysisIsBounded(t *testing.T) {
	wantRefusal(t, "uses", composeAt(`x="@"; echo`+strings.Repeat(" $x", 20_000), false), "too often")
	wantRefusal(t, "depth", composeAt(`x="@"; `+strings.Repeat("( ", 4000)+strings.Repeat(": $x;", 4000)+strings.Repeat(" )", 4000), false), "too often")
	wantRefusal(t, "brackets", composeAt(`echo "@"; `+strings.Repeat("(", 250_000), false), "too large")
	wantRefusal(t, "keywords", composeAt(`echo "@"; `+strings.Repeat("if ", 300_000), false), "too large")
	if m := newMarks([]any{"Xmark" + strings.Repeat("X", 20_000)}); len(m.prefix) > 32 {
		t.Errorf("a value made each mark %d bytes long", len(m.prefix))
	}
	script := `v30="@"`
	for i := range 30 {
		script += fmt.Sprintf("; v%d=$v%d", i, i+1)
	}
	wantRefusal(t, "copies", composeAt(script, false), "so many variables")

	script = `f30 "@"`
	for i := range 30 {
		script += fmt.Sprintf("; f%d() { f%d $1; }", i+1, i)
	}
	wantRefusal(t, "calls", composeAt(script, false), "so many functions")
}

// composeAt composes a script that has an untrusted value in place of its @.
func composeAt(script string, isPowerShell bool) error {
	before, after, _ := strings.Cut(script, "@")
	s := Script{PowerShell: isPowerShell, Lines: [][]ScriptPart{{{Text: before}, {Text: "x", Name: "P", Untrusted: true}, {Text: after}}}}
	s.Tracking = TrackIndirect
	_, _, err := s.Compose()
	return err
}

func TestUntrustedPlacesInPowerShell(t *testing.T) {
	for _, c := range []struct{ script, document, runbook string }{
		{`Write-Output "got @"`, "", ""},
		{`Restart-Service -Name @`, "", ""},
		{`$a = "@"`, "", ""},
		{`$a = @`, "command name", ""}, // a document pastes the value unquoted, so PowerShell would run it
		{`Write-Output "$(@)"`, "command name", ""},
		{`@`, "command name", "command name"},
		{`& @`, "command name", "command name"},
		{`& "@"`, `uses & "`, `uses & "`},
		{`$a = "@"; iex $a`, "uses iex", "uses iex"},
		{`cmd /c "echo @"`, "uses cmd", "uses cmd"},
		{`echo '@'`, "single quotes", "single quotes"},
	} {
		inputs := asJSON(map[string]any{"runCommand": []any{strings.ReplaceAll(c.script, "@", "{{ P }}")}})
		wantRefusal(t, "document "+c.script, checkDataOf(t, `{"type": "String"}`, "aws:runPowerShellScript", inputs, "x"), c.document)
		wantRefusal(t, "runbook "+c.script, composeAt(c.script, true), c.runbook)
	}
}

func TestCheckData(t *testing.T) {
	const text, shell = `{"type": "String"}`, "aws:runShellScript"
	for _, c := range []struct{ declaration, action, inputs, value, want string }{
		{`{"type": "String", "allowedValues": ["ls"]}`, shell, `{"runCommand": ["{{ P }}"]}`, "ls", ""},
		{`{"type": "String", "allowedPattern": "[a-z]+"}`, shell, `{"runCommand": ["{{ P }}"]}`, "ls", "command name"},
		{`{"type": "String", "default": "ls"}`, shell, `{"runCommand": ["{{ P }}"]}`, "ls", "command name"},
		{`{"type": "String", "interpolationType": "text"}`, shell, `{"runCommand": ["echo \"{{ P }}\""]}`, "x", "text of a script"},
		{`{"type": "StringList"}`, shell, `{"runCommand": ["echo \"", "{{ P }}", "\""]}`, "x", "text of a script"},
		{`{"type": "Integer"}`, shell, `{"runCommand": ["echo $(({{ P }} + 1))"]}`, "1", ""},
		{`{"type": "Integer"}`, ActionDocument, `{"documentType": "SSMDocument", "documentPath": "d:{{ P }}"}`, "1", "documentPath: parameter P"},
		{text, shell, `{"runCommand": ["echo \"$SSM_P\""]}`, "x", ""},
		{text, shell, `{"runCommand": ["eval \"$SSM_P\""]}`, "x", "$SSM_P comes from"},
		{text, shell, `{"runCommand": ["#!/usr/bin/python3", "print(os.environ['SSM_P'])"]}`, "x", ""},
		{text, shell, `{"runCommand": ["cat <<EOF", "{{ P }}", "reboot", "EOF"]}`, "x", "could end its here-document"},
		{text, shell, `{"runCommand": ["cat <<EOF", "$SSM_P", "EOF"]}`, "x", ""},
		{text, shell, `{"runCommand": ["make"], "workingDirectory": "/srv/{{\n P }}"}`, "x", "workingDirectory: parameter P"},
		{text, "fleet:runScript", `{"runCommand": ["echo \"$A\""], "environment": ["A={{ P }}"]}`, "x", ""},
		{text, "fleet:runScript", `{"runCommand": ["$A"], "environment": ["A={{ P }}"]}`, "x", "$A comes from"},
		{text, "fleet:runScript", `{"runCommand": ["ls"], "environment": ["PATH={{ P }}"]}`, "x", "in PATH"},
		{text, "fleet:runScript", `{"runCommand": ["ls"], "environment": ["{{ P }}"]}`, "A=x", "cannot name a variable"},
		{text, ActionDocument, `{"documentType": "SSMDocument", "documentPath": "d", "documentParameters": {"a": ["{{ P }}"]}}`, "x", "documentParameters: parameter P"},
		{text, ActionDownload, `{"sourceType": "HTTP", "sourceInfo": {"url": "https://files/{{ P }}"}}`, "x", "sourceInfo: parameter P"},
		{text, ActionService, `{"name": "{{ P }}"}`, "x", ""},
		{text, ActionFile, `{"path": "/f", "content": "a={{ P }} {{fleet-secret:own:1}}"}`, "$(x)", ""},
		{text, ActionFile, `{"path": "/f", "validate": "check {{ P }}"}`, "x", "validate: parameter P"},
		{text, ActionFile, `{"path": "/f", "content": "{{ Own }}{{ P }}"}`, "{fleet-secret:db:1}}", "cannot refer to a secret"},
		{`{"type": "StringMap"}`, shell, `{"runCommand": ["echo \"{{ P }}\""]}`, `{"a": "\u007b{fleet-secret:db:1}}"}`, "cannot refer to a secret"},
	} {
		wantRefusal(t, c.inputs, checkDataOf(t, c.declaration, c.action, c.inputs, c.value), c.want)
	}
}

func TestCheckDataOfBuiltins(t *testing.T) {
	for _, c := range []struct {
		name       string
		parameters map[string][]string
		data, want string
	}{
		{"AWS-RunShellScript", map[string][]string{"commands": {"true"}}, "commands", "text of a script"},
		{"AWS-RunShellScript", map[string][]string{"commands": {"true"}, "workingDirectory": {"/"}}, "workingDirectory", "cannot set this input"},
		{"AWS-RunPatchBaseline:2", map[string][]string{"Operation": {"Scan"}}, "Operation", ""},
		{"Fleet-Service", map[string][]string{"Name": {"nginx"}}, "Name", ""},
		{"Fleet-File", map[string][]string{"Path": {"/f"}, "Content": {"a b"}}, "Content", ""},
		{"Fleet-File", map[string][]string{"Path": {"/f"}, "Validate": {"true"}}, "Validate", "cannot set this input"},
	} {
		content, _, _ := Builtin(c.name)
		wantRefusal(t, c.name+" "+c.data, CheckData(parse(t, string(content)), c.parameters, []string{c.data}), c.want)
	}
}

func FuzzCompose(f *testing.F) {
	f.Add(`a="`, `"; sudo -u x echo "$a" | sh -s`, false)
	f.Add("cat <<EOF\n", "\nEOF", false)
	f.Add(`Write-Output "`, `"`, true)
	f.Fuzz(func(t *testing.T, before, after string, isPowerShell bool) {
		const value = "uNtRuStEd"
		s := Script{PowerShell: isPowerShell, Lines: [][]ScriptPart{{{Text: before}, {Text: value, Name: "P", Untrusted: true}, {Text: after}}}}
		lines, env, err := s.Compose()
		if err == nil && (len(env) != 1 || strings.Count(lines[0], value) != strings.Count(before, value)+strings.Count(after, value)) {
			t.Fatalf("got %q with %q", lines, env)
		}
	})
}
