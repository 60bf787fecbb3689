package cli

import (
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
)

func TestSuggestionsKeepTheMeaning(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	for typed, want := range map[string]string{
		"param set":       "did you mean fleet param put?",
		"param add":       "did you mean fleet param put?",
		"param del":       "did you mean fleet param rm?",
		"param read":      "did you mean fleet param get?",
		"param gte":       "did you mean fleet param get?",
		"param grant add": "did you mean fleet param grant put?",
		"activation add":  "did you mean fleet activation create?",
		"window disable":  "did you mean fleet window pause?",
		"window unpause":  "did you mean fleet window resume?",
		"command kill":    "did you mean fleet command cancel?",
		"command logs":    "did you mean fleet command output?",
		"node add":        "did you mean fleet activation create?",
		"context set":     "did you mean fleet context use?",
		"param stop":      "list the commands with: fleet param --help", // not "show"
	} {
		_, err := arrange(tree, strings.Fields(typed))
		if got := cmdenv.HintOf(err); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}

	for guess, command := range commandFor {
		if _, err := arrange(tree, strings.Fields(command+" --help")); err != nil {
			t.Errorf("the suggestion for %s: %v", guess, err)
		}
	}
}
