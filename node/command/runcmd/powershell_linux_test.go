package runcmd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

// TestPowerShellAsOnWindows gives the arguments of a Windows host to pwsh. A Latin-1
// locale takes the place of the OEM code page.
func TestPowerShellAsOnWindows(t *testing.T) {
	needTools(t, "pwsh")
	const value = `Grüße 日本 🙂 "a" 'b' ’ $(exit 9) \`
	for _, test := range []struct {
		name, script   string
		session        bool // the script is the command line of a session
		code           int
		stdout, stderr string // expected substrings
	}{
		{name: "text", script: `#Requires -Version 5
using namespace System.Text
param($P = 'é')
Write-Progress working
Read-Host question
$native = $env:VALUE | /bin/cat
[StringBuilder]::new("$P $native").ToString()
/bin/sh -c 'exit 7'`, stdout: "é " + value + "\n", stderr: "NonInteractive"},
		{name: "table before a negative exit code", script: "[pscustomobject]@{Name='row'}; exit 0x80070005", code: 5, stdout: "row"},
		{name: "throw", script: "/bin/sh -c 'exit 194'; throw '日本'", code: 1, stderr: "日本"},
		{name: "parse error", script: "if (", code: 1, stderr: "ParserError"},
		{name: "requires", script: "#Requires -Version 99\nexit 0", code: 1, stderr: "#requires"},
		{name: "session", session: true, script: `/bin/sh -c 'echo "$0"; exit 7' ` + process.PowerShellQuote(value) + " # comment", code: 7, stdout: value},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			path := filepath.Join(dir, "it's ’ $a ü.ps1")
			testcheck.NoError(t, os.WriteFile(path, []byte("\ufeff"+test.script), 0o600))
			args, _ := (&scriptInputs{shell: shellAuto}).interpreter("windows", path) // only the program is missing
			if test.session {
				args = process.PowerShellArgs("", test.script, false)
			}
			var stdout, stderr strings.Builder
			cmd := exec.CommandContext(t.Context(), "pwsh", args[1:]...)
			cmd.Env = append(os.Environ(), "HOME="+dir, "VALUE="+value, "LC_ALL=en_US.ISO-8859-1", "TERM=xterm", "POWERSHELL_TELEMETRY_OPTOUT=1")
			cmd.Stdout, cmd.Stderr = &stdout, &stderr
			err := cmd.Run()
			out, errs := stdout.String(), stderr.String()
			if cmd.ProcessState.ExitCode() != test.code || !strings.Contains(out, test.stdout) || !strings.Contains(errs, test.stderr) ||
				strings.ContainsAny(out+errs, "\x1b\ufeff") || strings.Contains(errs, "CLIXML") {
				t.Errorf("got %v, %q, %q; want %d, %q, %q as plain text", err, out, errs, test.code, test.stdout, test.stderr)
			}
		})
	}
}
