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
		return window.In("Runbook", err)
	}
	rb, err := runbook.Parse(v.Bytes())
	if err != nil {
		return window.In("Runbook", err)
	}

	given := slices.Sorted(maps.Keys(t.Parameters))
	if t.TargetParameter != "" {
		given = append(given, t.TargetParameter)
	}
	for _, name := range slices.Concat(given, slices.Sorted(maps.Keys(rb.Parameters))) {
		p, declared := rb.Parameters[name]
		var problem string
		switch {
		case !declared:
			problem = "has no"
		case p.Default == nil && !slices.Contains(given, name):
			problem = "requires the"
		default:
			continue
		}
		return window.In("Runbook", fleet.CodeErrorf(fleet.Invalid, "InvalidParameters",
			"runbook %s %s parameter %.140q", v.Name, problem, name).
			WithHint("list its parameters with: fleet runbook show %s", t.Runbook))
	}

	if !t.FollowDocuments {
		t.Pinned = map[string]fleet.DocumentPin{t.Runbook: {Version: v.Version, SHA256: v.SHA256}}
	}
	return nil
}
