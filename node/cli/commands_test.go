package cli

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
)

// With a wrong name, commandsFor would build the wrong command, or all of them.
func TestTopCommandsHaveTheirNames(t *testing.T) {
	w := newWorld(t)
	for _, top := range topCommands() {
		if got := top.build(w.Env).Name; got != top.name {
			t.Errorf("the command %q is listed as %q", got, top.name)
		}
	}
}

func TestPreviewedCommandsExist(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	for noun, verbs := range previewed {
		below := tree
		for word := range strings.FieldsSeq(noun) {
			below = cmdenv.Find(below, word).Subcommands
		}

		for verb := range strings.FieldsSeq(verbs) {
			if !slices.Contains(cmdenv.Names(below), verb) {
				t.Errorf("there is no command %q", noun+" "+verb)
			}
		}
	}
}
