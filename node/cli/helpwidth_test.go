package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/display"
	"fleet/node/operator"
)

// At 80 columns, the help has the same words, and only its indented examples and tables can be wider.
func TestHelpFitsTheTerminal(t *testing.T) {
	w := newWorld(t)
	w.CommandNames = operator.Map(topCommands(), func(c topCommand) string { return c.name })

	leaves(commandTree(w.Env), nil, func(path []*cli.Command) {
		args := append([]string{"help"}, commandWords(path)...)
		helpAt := func(width int) string {
			w.Width = width
			w.succeeds(t, args...)
			return w.stdout.String()
		}
		piped, fitted := helpAt(0), helpAt(80)

		if !slices.Equal(strings.Fields(piped), strings.Fields(fitted)) {
			t.Errorf("%s: got other words than in a pipe:\n%s", args, fitted)
		}
		for line := range strings.SplitSeq(fitted, "\n") {
			if display.TextWidth(line) > 80 && !strings.HasPrefix(line, " ") {
				t.Errorf("%s: the line is too wide: %s", args, line)
			}
		}
	})
}
