package runbooks

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

// Problems returns a warning if runs of the runbook would fail.
func Problems(v *fleet.RunbookView) []fleet.Warning {
	if v.Problem == "" {
		return nil
	}

	w := fleet.Warning{
		Message: fmt.Sprintf("runbook %s cannot run: %s", v.Name, v.Problem),
		Remedy:  "fix the cause, or update the runbook",
	}
	if v.Delegated || v.Triggers > 0 {
		w.Message = fmt.Sprintf("runbook %s cannot run as %s: %s", v.Name, v.Owner, v.Problem)
		w.Remedy += "; to change only its owner: fleet runbook put " + v.Name + " --owner NAME"
	}
	return []fleet.Warning{w}
}

// Dependents warns about the runbooks that refer to some removed documents or runbooks. It
// ignores those that the caller cannot read.
func Dependents(ctx context.Context, api *client.Client, typ string, removed []string) (warnings []fleet.Warning) {
	all, _ := List(ctx, api)
	for _, v := range all {
		if v.Problem == "" {
			continue
		}
		_, rb, err := Content(ctx, api, v.Name)
		if err != nil {
			continue
		}

		for _, name := range removed {
			if refersTo(rb, typ, name) {
				warnings = append(warnings, fleet.Warning{
					Message: fmt.Sprintf("runbook %s uses the removed %s %s", v.Name, strings.ToLower(typ), name),
					Remedy:  "its runs fail at that step until you store " + name + " again or change the runbook",
				})
			}
		}
	}
	return warnings
}

// refersTo reports whether a runbook uses any version of a document or runbook.
func refersTo(rb *runbook.Runbook, typ, name string) bool {
	return slices.ContainsFunc(rb.References(), func(ref runbook.Reference) bool {
		used, _ := fleet.CutSelector(document.NameOf(ref.Name))
		return ref.Type == typ && used == name
	})
}

// Unrestricted warns about the parameters for which the starter of a delegated runbook can choose any text.
func Unrestricted(name string, owner fleet.OperatorName, rb *runbook.Runbook) []fleet.Warning {
	var open []string
	for _, key := range slices.Sorted(maps.Keys(rb.Parameters)) {
		p := rb.Parameters[key]
		isText := p.Type == document.String || p.Type == document.StringList
		restricted := len(p.AllowedValues) > 0 || p.AllowedPattern != ""
		if isText && !restricted {
			open = append(open, key)
		}
	}
	if len(open) == 0 {
		return nil
	}

	return []fleet.Warning{{
		Message: fmt.Sprintf("runbook %s runs as %s with any value of %s", name, owner, strings.Join(open, ", ")),
		Remedy:  "anyone who can start the runbook chooses the values: limit them with allowedValues or allowedPattern",
	}}
}
