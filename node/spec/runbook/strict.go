package runbook

// As in SSM, only the last command of a shell script determines whether its step fails. With the
// input "Strict: true", any failing command does. This file implements that by adding shell options
// to the script's text, so it works on hosts of every release.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// strictOptions turns on "set -e" and pipefail. If the shell lacks pipefail, as older versions of
// dash do, it restarts the script ($0) with bash, provided that the host has it.
//
// It has no line break, so that the shell's errors keep their line numbers. Every voter must derive
// the same command, so a release that changes it needs a new feature level.
const strictOptions = `set -e; if (set -o pipefail) 2>/dev/null; then set -o pipefail; ` +
	`elif [ -f "$0" ] && [ -x /bin/bash ]; then exec /bin/bash --posix "$0" "$@"; fi; `

// shellShebang matches a first line that selects a POSIX shell, such as "#!/bin/sh" or
// "#!/usr/bin/env -S bash -x".
var shellShebang = lazyregexp.New(`^#!\s*\S*/(env\s+(-S\s+)?)?(a|ba|da|k|z)?sh(\s|$)`)

// makeStrict makes the script of a task exit at the first command that fails.
func (e *evaluator) makeStrict(task *fleet.WindowTask) {
	name, _ := fleet.CutSelector(task.Document)
	if name == awsPowerShell || slices.Equal(task.Parameters["shell"], []string{"powershell"}) {
		e.fail("PowerShell is not supported: set $ErrorActionPreference = 'Stop', and check $LASTEXITCODE after each program")
		return
	}
	if !isScriptDocument(name) {
		e.fail("requires the DocumentName %s or %s: in your own document, start the script with set -e", awsShellScript, fleetShellScript)
		return
	}

	script := strings.Join(task.Parameters["commands"], "\n")
	if strings.TrimSpace(script) == "" {
		return // it must stay empty, so that it is rejected later, as without Strict
	}

	// The options go at the start of the script, but a shebang must remain the first line.
	firstLine, rest, _ := strings.Cut(script, "\n")
	switch {
	case !strings.HasPrefix(firstLine, "#!"):
		task.Parameters["commands"] = []string{strictOptions + script}
	case shellShebang.MatchString(firstLine):
		task.Parameters["commands"] = []string{firstLine, strictOptions + rest}
	default:
		e.fail("requires a POSIX shell, but the script starts with %.80q", firstLine)
	}
}
