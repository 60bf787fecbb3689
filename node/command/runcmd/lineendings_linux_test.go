package runcmd

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/document"
)

func TestScriptLineEndings(t *testing.T) {
	builtin := func(name string) string {
		content, _, _ := document.Builtin(name)
		return string(content)
	}
	literal := func(lines string) string {
		return `{"schemaVersion": "2.2",
			"parameters": {"workingDirectory": {"type": "String"}, "data": {"type": "String", "default": ""}},
			"mainSteps": [{"name": "s", "action": "aws:runShellScript",
				"inputs": {"workingDirectory": "{{ workingDirectory }}", "runCommand": ` + lines + `}}]}`
	}
	ssm, own := builtin("AWS-RunShellScript"), builtin("Fleet-RunShellScript")

	for name, test := range map[string]struct {
		doc      string
		commands []string
		want     string
	}{
		"a file in a parameter":  {ssm, []string{"true\r\necho a >w.conf\r\n"}, "a\n"},
		"no final line ending":   {ssm, []string{"echo a >w.conf\r\ntrue"}, "a\n"},
		"split at LF":            {ssm, []string{"true\r", "", "echo a >w.conf\r", ""}, "a\n"},
		"a byte order mark":      {ssm, []string{"\ufeff#!/bin/sh\r\necho a >w.conf\r\n"}, "a\n"},
		"the built-in of run":    {own, []string{"echo a >w.conf\r\n"}, "a\n"},
		"in the document":        {literal(`["true\r\n", "echo a >w.conf\r\n"]`), nil, "a\n"},
		"an argument is data":    {own, []string{">w.conf printf %s 'a\r\nb'"}, "a\r\nb"},
		"a String value is data": {literal(`["printf %s \"{{ data }}\" >w.conf\r\n"]`), nil, "a\r\nb\r\n"},
		"one CRLF may be data":   {literal(`["cat >w.conf <<END", "a\r", "END"]`), nil, "a\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			parameters := map[string][]string{"workingDirectory": {dir}}
			if test.commands != nil {
				parameters["commands"] = test.commands
			} else {
				parameters["data"] = []string{"a\r\nb\r\n"}
			}

			result := resultOf(t, test.doc, parameters)

			if got, err := os.ReadFile(filepath.Join(dir, "w.conf")); string(got) != test.want {
				t.Errorf("w.conf has %q (%v), want %q; the result is %v %q", got, err, test.want, result.State, result.Reason)
			}
		})
	}
}
