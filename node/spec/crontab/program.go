package crontab

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// firstWord captures a command's first word, or that after "cd DIR &&", if the shell takes it literally.
var firstWord = lazyregexp.New(`^(?:cd +[\w./+-]+ *(?:&&|;) *)?([\w./+-]+)(?:[ ;|&]|$)`)

// shellWords are the keywords and built-in commands of dash and bash that a command can start with.
const shellWords = ". alias bg builtin case cd command coproc declare echo eval exec exit export false for function " +
	"getopts hash if kill let local mapfile popd printf pushd pwd read readarray readonly select set shift shopt " +
	"source test time trap true type typeset ulimit umask unalias unset until wait while"

// Program returns the program that a job starts first, as an absolute path or a name to look up in PATH.
// It returns "" unless that is certain. Later programs may be optional, as in "test -x P && P".
func (j Job) Program() string {
	match := firstWord.FindStringSubmatch(strings.TrimSpace(j.Command))
	if match == nil {
		return ""
	}
	word := match[1]
	if strings.HasPrefix(word, "/") {
		return word
	}

	// Another shell has other built-in commands, and can read files that change PATH.
	_, otherShell := j.Variable("SHELL")
	if otherShell || strings.Contains(word, "/") || slices.Contains(strings.Fields(shellWords), word) {
		return ""
	}
	return word
}

// Variable returns a value of the job's environment.
func (j Job) Variable(name string) (value string, found bool) {
	for _, variable := range slices.Backward(j.Environment) {
		if value, found := strings.CutPrefix(variable, name+"="); found {
			return value, true
		}
	}
	return "", false
}
