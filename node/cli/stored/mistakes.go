package stored

import (
	"fleet/node/cli/kit"
	"fleet/node/fleet"
)

// StrictUsage describes --strict for the commands that call ReportMistakes.
const StrictUsage = "treat warnings about mistakes as errors"

// ReportMistakes prints each distinct mistake as a warning. With strict, it fails if there are any.
func ReportMistakes(env *kit.Env, mistakes []fleet.Warning, strict bool) error {
	var distinct []fleet.Warning
	seen := map[fleet.Warning]bool{}
	for _, mistake := range mistakes {
		if !seen[mistake] {
			seen[mistake] = true
			distinct = append(distinct, mistake)
		}
	}

	env.WarningLines(distinct)
	if !strict || len(distinct) == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "--strict found %s; nothing was stored", kit.Count(len(distinct), "mistake")).
		WithHint("fix the warnings above, or omit --strict")
}
