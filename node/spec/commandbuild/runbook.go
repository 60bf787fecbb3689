package commandbuild

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
)

// pinRunbook implements Pin for a task that runs a runbook. It also checks the names of the
// task's parameters.
func pinRunbook(store Store, t *fleet.WindowTask) error {
	v, err := store.Find(fleet.RunbookType, t.Runbook)
	if err != nil {
		return window.InField("Runbook", err)
	}
	rb, err := runbook.Parse(v.Bytes())
	if err != nil {
		return window.InField("Runbook", err)
	}

	given := slices.Sorted(maps.Keys(t.Parameters))
	if t.TargetParameter != "" {
		given = append(given, t.TargetParameter)
	}
	invalid := func(format, parameter string) error {
		err := fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", format, v.Name, parameter).
			WithHint("list its parameters with: fleet runbook show %s", t.Runbook)
		return window.InField("Runbook", err)
	}

	for _, name := range given {
		if _, declared := rb.Parameters[name]; !declared {
			return invalid("runbook %s has no parameter %.140q", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(rb.Parameters)) {
		if rb.Parameters[name].Default == nil && !slices.Contains(given, name) {
			return invalid("runbook %s requires the parameter %.140q", name)
		}
	}

	if !t.FollowDocuments {
		t.Pinned = map[string]fleet.DocumentPin{t.Runbook: {Version: v.Version, SHA256: v.SHA256}}
	}
	return nil
}
