package stored

import (
	"slices"

	"fleet/node/cli/kit"
	"fleet/node/fleet"
)

// StrictUsage describes --strict for the commands that call ReportMistakes.
const StrictUsage = "treat warnings about mistakes as errors"

// ReportMistakes prints each distinct mistake as a warning. With strict, it fails if there are any.
func (e *CLI) ReportMistakes(mistakes []fleet.Warning, strict bool) error {
	seen := map[fleet.Warning]int{}
	mistakes = slices.DeleteFunc(slices.Clone(mistakes), func(w fleet.Warning) bool { seen[w]++; return seen[w] > 1 })
	if e.WarningLines(mistakes); !strict || len(mistakes) == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "--strict found %s; nothing was stored", kit.Count(len(mistakes), "mistake")).
		WithHint("fix the warnings above, or omit --strict")
}
