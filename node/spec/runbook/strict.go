package runbook

// The input Strict. It changes only the script, so it works on hosts of every release.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// strictOptions has no line break, so that the shell's errors keep their line numbers. Every voter
// must derive the same command, so a release that changes it needs a new feature level.
const strictOptions = `set -e; if (set -o pipefail) 2>/dev/null; then set -o pipefail; ` +
	`elif [ -f "$0" ] && [ -x /bin/bash ]; then exec /bin/bash --posix "$0" "$@"; fi; `

var shellShebang = lazyregexp.New(`^#!\s*\S*/(env\s+(-S\s+)?)?(a|ba|da|k|z)?sh(\s|$)`)

// makeStrict makes the script of a task exit at the first command that fails.
func (e *evaluator) makeStrict(task *fleet.WindowTask) {
	name, _ := fleet.CutSelector(task.Document)
	script := strings.Join(task.Parameters["commands"], "\n")
	switch first, rest, _ := strings.Cut(script, "\n"); {
	case name == awsPowerShell || slices.Equal(task.Parameters["shell"], []string{"powershell"}):
		e.fail("PowerShell is not supported: set $ErrorActionPreference = 'Stop', and check $LASTEXITCODE after each program")
	case !isScriptDocument(name):
		e.fail("requires the DocumentName %s or %s: in your own document, start the script with set -e", awsShellScript, fleetShellScript)
	case strings.TrimSpace(script) == "": // rejected later, as without Strict
	case !strings.HasPrefix(first, "#!"):
		task.Parameters["commands"] = []string{strictOptions + script}
	case shellShebang.MatchString(first):
		task.Parameters["commands"] = []string{first, strictOptions + rest}
	default:
		e.fail("requires a POSIX shell, but the script starts with %.80q", first)
	}
}
