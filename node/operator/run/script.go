package run

import (
	"cmp"
	"encoding/base64"
	"strconv"
	"strings"
	"time"

	"fleet/node/operator"
	"fleet/node/ssm"
)

// Values of Script.Shell.
const (
	Auto       = "auto" // /bin/sh, or what the first line names; PowerShell on Windows
	Sh         = "sh"
	Bash       = "bash"
	PowerShell = "powershell"
)

// Script is a script for the shell of each host.
type Script struct {
	Text    string
	Shell   string        // empty is Auto
	Args    []string      // passed unchanged
	Input   []byte        // its standard input; nil is none
	Env     []string      // NAME=VALUE
	Workdir string        // absolute, or relative to the user's home
	Timeout time.Duration // 0 is one hour
}

// Shell returns a command that runs a script.
func Shell(s Script, o Options) (*Command, error) {
	lines, shell := []string{s.Text}, cmp.Or(s.Shell, Auto)
	if err := operator.CheckText(s.Text + strings.Join(s.Env, "")); err != nil {
		return nil, operator.Usagef("invalid script or environment: %s", err)
	}
	if s.Input != nil || len(s.Args) > 0 {
		if shell == PowerShell {
			return nil, operator.Usagef("PowerShell scripts take no input or arguments")
		}
		var err error
		if lines, err = carry(s.Text, shell, s.Args, s.Input); err != nil {
			return nil, err
		}
		shell = Sh
	}
	parameters := map[string][]string{"commands": lines}
	if s.Timeout != 0 {
		parameters["executionTimeout"] = Seconds(s.Timeout)
	}
	if len(s.Env) > 0 {
		parameters["environment"] = s.Env
	}
	if shell != Auto {
		parameters["shell"] = []string{shell}
	}
	if s.Workdir != "" {
		parameters["workingDirectory"] = []string{s.Workdir}
	}
	return BuiltIn("Fleet-RunShellScript", parameters, o)
}

// Seconds returns a duration as the value of a document parameter.
func Seconds(d time.Duration) []string { return []string{strconv.Itoa(int(d / time.Second))} }

// carrier is how a script begins that brings another one.
const carrier = `set -e; cat >"$0.run" <<'`

// carry makes a script that gives another one its arguments and its input. Hosts
// of every release run it, and none runs the other without them.
func carry(script, shell string, args []string, input []byte) ([]string, error) {
	end := "END"
	for strings.Contains(script, end) {
		end += "_"
	}
	run := `/bin/sh "$0.run"`
	switch {
	case shell == Bash:
		run = `bash "$0.run"`
	case shell == Auto && strings.HasPrefix(script, "#!"):
		run = `"$0.run"`
	}
	for _, a := range args {
		if err := operator.CheckText(a); err != nil {
			return nil, operator.Usagef("invalid argument %.64q: %s", a, err)
		}
		run += " " + Quote(a)
	}
	return []string{
		carrier + end + "'", strings.TrimSuffix(script, "\n"), end,
		`chmod 700 "$0.run"; base64 -d >"$0.in" <<'END'`, base64.StdEncoding.EncodeToString(input), "END",
		"exec " + run + ` <"$0.in"`,
	}, nil
}

// Quote writes a word so that a shell takes it as it is.
func Quote(w string) string { return "'" + strings.ReplaceAll(w, "'", `'\''`) + "'" }

// Summary is what a command runs, briefly; a comment stands beside it, never in its
// place.
func Summary(cmd ssm.Command) string {
	switch lines := cmd.Parameters["commands"]; {
	case len(lines) > 1 && strings.HasPrefix(lines[0], carrier):
		return lines[1]
	case len(lines) > 0:
		return lines[0]
	}
	return cmd.DocumentName
}
