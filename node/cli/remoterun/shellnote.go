package remoterun

// A script that has bash syntax runs with bash, although the user did not ask for that. If it was
// written for /bin/sh, it can fail in a way that its own output does not explain.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/bashism"
)

// expectShell records whether fleet chose bash for a command's script. nodes are its hosts, or nil
// if they are unknown.
func (a *Answers) expectShell(parameters map[string][]string, nodes []fleet.NodeView) {
	hasPOSIXShell := func(n fleet.NodeView) bool { return n.Platform != document.PlatformWindows }
	if nodes == nil || slices.ContainsFunc(nodes, hasPOSIXShell) {
		a.bashSyntax = bashism.SwitchedFor(parameters["commands"])
	}
}

// noteChosenShell names that choice if the script exited with an error on any host.
func noteChosenShell(env *cmdenv.Env, a *Answers) {
	if a.bashSyntax == "" {
		return
	}

	for _, result := range a.Final {
		if result.ResponseCode > 0 {
			const note = "the script has the bash syntax %q, so it runs with bash; to use /bin/sh, pass --shell sh"
			env.Notes([]string{fmt.Sprintf(note, display.WithoutSecrets(a.bashSyntax))})
			if strings.Contains(result.Stderr.Text, ": line ") {
				env.Notes([]string{"fleet added a first line to start bash, so subtract one from its line numbers"})
			}
			return
		}
	}
}
