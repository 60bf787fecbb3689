package document

// This file checks that a PowerShell script cannot execute an untrusted value, such as the output of
// a host. The caller has replaced each such value in the script with a placeholder (see marks).

import (
	"regexp"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// Parts of the patterns below.
const (
	psCommandStart = `(?:^|[;|&({=])\s*` // the start of a line, or an operator or bracket

	psEvalCommand = `\b(iex|Invoke-Expression|Add-Type|ExpandString|InvokeScript|NewScriptBlock)\b`
	psCreateBlock = `scriptblock\]::Create`
	psOtherShell  = psCommandStart + `(?:powershell|pwsh|cmd|sh|bash|ssh|wsl)(?:\.exe)?\s`

	psStartProcess = `\bStart-Process\b`
	psCallOperator = psCommandStart + `[&.]\s*["($]` // as in: & $program

	psOptionalAssignment = `(\$\w+\s*=\s*)?`     // as in: $result =
	psCmdlet             = `[A-Za-z]+-[A-Za-z]+` // as in: Get-Service
	psPlainArguments     = `[^;|&(){}=]*`        // text that starts no other command
)

var (
	// powerShellInterpreter matches constructs that evaluate a string as code.
	powerShellInterpreter = regexp.MustCompile(`(?im)` + psEvalCommand + `|` + psCreateBlock + `|` + psOtherShell)

	// powerShellEvaluator also matches constructs that run a program named by a string, such as
	// the call operators.
	powerShellEvaluator = lazyregexp.New(powerShellInterpreter.String() + `|` + psStartProcess + `|` + psCallOperator)

	// powerShellArgument matches the start of a line up to an argument of its command.
	powerShellArgument = lazyregexp.New(`^\s*` + psOptionalAssignment + psCmdlet + `\s` + psPlainArguments + `$`)
)

// usedInPowerShell describes a match of powerShellEvaluator for an error message. It drops the
// punctuation before the command, so "; bash " is shown as "bash".
func usedInPowerShell(evaluator string) string {
	return "in a PowerShell script that uses " + strings.TrimLeft(strings.TrimSpace(evaluator), ";|({= \t\n")
}

// checkPowerShell checks how a PowerShell script uses untrusted values. fleet has no
// PowerShell parser, so it conservatively rejects a script that has such a value and evaluates
// text anywhere.
func (d *scriptData) checkPowerShell(script string) error {
	value := d.firstPowerShellValue(script)
	evaluator := powerShellEvaluator.FindString(script)
	if value != "" && evaluator != "" {
		return errUntrustedValue(value, usedInPowerShell(evaluator))
	}

	// Even without an evaluator, a value is executed if it is in the position of a command.
	for line := range strings.SplitSeq(script, "\n") {
		if !strings.Contains(line, d.marks.prefix) {
			continue
		}
		for _, i := range d.untrusted {
			placeholder := d.marks.mark(i)
			before, _, found := strings.Cut(line, placeholder)
			if found && d.mayRunInPowerShell(i, before) {
				return errUntrustedValue(d.firstReference(placeholder), asCommand)
			}
		}
	}
	return nil
}

// firstPowerShellValue names an untrusted value that a script uses, such as "{{ Name }}" or
// "$env:SSM_Name", or returns "".
func (d *scriptData) firstPowerShellValue(script string) string {
	if what := d.firstReference(script); what != "" {
		return what
	}
	for _, v := range d.variables {
		if strings.Contains(strings.ToUpper(script), "ENV:"+strings.ToUpper(v)) {
			return "$env:" + v
		}
	}
	return ""
}

// mayRunInPowerShell reports whether the value of the placeholder with index mark could become a
// command. before is the text that precedes it on its line.
func (d *scriptData) mayRunInPowerShell(mark int, before string) bool {
	// A double-quoted string is data, except inside a subexpression: "$(...)".
	if d.marks.syntax[mark] == quotedSyntax && !strings.Contains(before, "$(") {
		return false
	}

	// & and . are the call operators, which run the word that follows them.
	start := strings.TrimSpace(before)
	if start == "" || strings.HasSuffix(start, "&") || strings.HasSuffix(start, ".") {
		return true
	}

	// A value that is pasted as text is accepted only as an argument, as in "Get-Service VALUE".
	return d.pasted && !powerShellArgument.MatchString(before)
}
