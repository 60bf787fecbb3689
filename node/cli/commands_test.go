package cli

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/cli/kit"
)

// With a wrong name, commandsFor would build the wrong command, or all of them.
func TestTopCommandsHaveTheirNames(t *testing.T) {
	for _, top := range newWorld(t).topCommands() {
		if got := top.build().Name; got != top.name {
			t.Errorf("the command %q is listed as %q", got, top.name)
		}
	}
}

func TestPreviewedCommandsExist(t *testing.T) {
	tree := newWorld(t).commandTree()
	for noun, verbs := range previewed {
		below := tree
		for word := range strings.FieldsSeq(noun) {
			below = kit.Find(below, word).Subcommands
		}

		for verb := range strings.FieldsSeq(verbs) {
			if !slices.Contains(kit.Names(below), verb) {
				t.Errorf("there is no command %q", noun+" "+verb)
			}
		}
	}
}
