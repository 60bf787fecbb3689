package pkgmanager

// When a package's script fails, the package manager reports only its exit code. The cause is in what the
// script printed, which is between the last progress line and that report:
//
//	Setting up db (2) ...                        Running scriptlet: db-2-1.noarch
//	table is locked                              table is locked
//	dpkg: error processing package db ...        warning: %post(db-2-1.noarch) scriptlet failed, ...
//	 installed db package post-installation ...

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/shorten"
	"fleet/node/lib/textlist"
)

// Limits of a script's message.
const (
	maxMessageLines = 3
	maxMessageLine  = 160 // bytes
)

// The reports of a failed script. Each captures the package's name, and the last also Lua's error.
const (
	debScriptFailure   = `^(?:installed|new|old) ([^\s:]+)\S* package .*script subprocess`
	rpmScriptName      = `%\w+\((\S+)-[^\s-]+-[^\s-]+\)` // %post(NAME-VERSION-RELEASE.ARCH)
	shellScriptFailure = rpmScriptName + ` scriptlet failed`
	luaScriptFailure   = `lua script failed: \[string "` + rpmScriptName + `"\]:\d+: (.*)`
)

var (
	scriptFailure = lazyregexp.New(debScriptFailure + `|` + shellScriptFailure + `|` + luaScriptFailure)

	// scriptHeading matches the lines with which zypper and dnf5 introduce a script's output.
	scriptHeading = lazyregexp.New(`^(Additional rpm output:|Installation of \S+ failed:|Scriptlet output:)$`)

	// aboutScript matches the package manager's own lines among those of a script.
	aboutScript = lazyregexp.New(`^(dpkg: |(Non-critical e|E)rror in \S+ scriptlet)`)
)

// ScriptMessage returns the last lines that the first failed script of a package printed in a
// transaction's output, as one printable line. It returns "" if there are none.
func ScriptMessage(output, name string) string {
	var printed []string // since the current script started
	for line := range strings.Lines(output) {
		line = textlist.OneSpace(strings.TrimPrefix(line, ">>>")) // the prefix of dnf5

		failure := scriptFailure.FindStringSubmatch(line)
		switch {
		case failure != nil && slices.Contains(failure[1:4], name):
			if luaError := failure[4]; luaError != "" {
				printed = append(printed, luaError)
			}
			return joinLastLines(printed)
		case failure != nil || scriptHeading.MatchString(line) || LastStep(line) != "":
			printed = nil
		case line != "" && !aboutScript.MatchString(line):
			printed = append(printed, line)
		}
	}
	return ""
}

func joinLastLines(lines []string) string {
	var last []string
	for _, line := range lines[max(0, len(lines)-maxMessageLines):] {
		last = append(last, shorten.Printable(line, maxMessageLine))
	}
	return strings.Join(last, "; ")
}
