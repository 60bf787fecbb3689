package defverbs

import (
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
)

// StrictUsage describes --strict for the commands that call ReportMistakes.
const StrictUsage = "treat warnings about mistakes as errors"

// ReportMistakes prints each distinct mistake as a warning. With strict, it fails if there are any.
func ReportMistakes(env *cmdenv.Env, mistakes []fleet.Warning, strict bool) error {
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
	return fleet.Errorf(fleet.Conflict, "found %s; nothing was stored", display.Count(len(distinct), "mistake")).
		WithHint("fix the warnings above; to go ahead despite them, use --strict=false")
}

// PrintRuleWarnings prints a rule's problem and warnings to stderr.
func PrintRuleWarnings(env *cmdenv.Env, s *compliance.Standing) {
	for _, text := range append([]string{s.Problem}, s.Warnings...) {
		if text != "" {
			env.QueryWarnings(s.Rule + ": " + text)
		}
	}
}

// CheckBaseline validates a patch baseline, prints its warnings and returns a summary.
func CheckBaseline(env *cmdenv.Env, path string, content []byte) (string, error) {
	summary, warnings, err := definitions.CheckBaseline(path, content)
	env.QueryWarnings(warnings...)
	return summary, err
}
