package cli

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/spec/nodeset"
)

// commandFor maps commonly guessed commands to the real ones.
var commandFor = map[string]string{
	"rerun":   "command rerun",
	"secret":  "param",
	"secrets": "param",
	"ssh":     "shell HOST, or fleet exec HOST -- COMMAND",
	"scp":     "cp",
	"copy":    "cp",
	"host":    "node",
	"hosts":   "node ls",
	"ls":      "node ls",
	"list":    "node ls",
	"members": "node ls",
	"servers": "node ls",
	"label":   "node label",
	"token":   "activation create",
	"voters":  "quorum ls",
	"start":   "agent --service",
	"restart": "agent --service",
	"update":  "upgrade",

	"node add":       "activation create",
	"node create":    "activation create",
	"node set":       "node label",
	"context add":    "login",
	"context create": "login",
	"context set":    "context use",
	"context switch": "context use",
	"command run":    "run",
	"command send":   "run",
	"session start":  "shell",
	"patch apply":    "patch install",
	"patch update":   "patch install",
	"patch upgrade":  "patch install",
}

// synonyms lists verbs that people know from other tools, and the verbs of fleet with that meaning,
// best first.
var synonyms = []struct{ typed, meant string }{
	{"put set update edit modify change write save apply", "put set create add"},
	{"create add new make", "create add put"},
	{"rm remove delete del unset drop destroy", "rm remove"},
	{"ls list", "ls status"},
	{"get read cat", "get show status ls"},
	{"show describe inspect info view status", "show inspect status ls"},
	{"stop cancel kill abort terminate", "stop cancel kill"},
	{"run start execute trigger", "run"},
	{"history log logs", "output history versions"},
	{"watch follow tail", "watch attach"},
	{"pause disable suspend", "pause"},
	{"resume enable unpause", "resume"},
	{"rename mv move", "rename"},
	{"label tag", "label"},
}

func unknownCommand(l *line, below []*cli.Command, word string) error {
	err := cmdenv.Usagef("%s has no command %q", l.name(), word)
	if command := commandFor[display.JoinNonEmpty(" ", l.command(), word)]; command != "" {
		return err.WithHint("did you mean fleet %s?", command)
	}
	if name := similarCommand(cmdenv.Names(below), word); name != "" {
		return err.WithHint("did you mean %s %s?", l.name(), name)
	}

	if len(l.path) == 0 {
		return err.WithHint("list the commands with: fleet help all")
	}
	return err.WithHint("list the commands with: %s --help", l.name())
}

// similarCommand returns the name that is closest to word in meaning or else in spelling, or "".
func similarCommand(names []string, word string) string {
	for _, verbs := range synonyms {
		if !slices.Contains(strings.Fields(verbs.typed), word) {
			continue
		}
		for name := range strings.FieldsSeq(verbs.meant) {
			if slices.Contains(names, name) {
				return name
			}
		}

		// A real verb is not a typo. A similar spelling can mean the opposite, as with set and get.
		return ""
	}
	return nodeset.Nearest(names, word)
}
