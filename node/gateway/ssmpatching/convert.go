package ssmpatching

import (
	"encoding/json"

	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/spec/definition"
)

// CopyOfPredefined returns the name and content of the stored baseline through which a predefined
// one gets patch groups or becomes a default. The content is nil if fleet has no such baseline.
func CopyOfPredefined(name string) (string, *definition.Baseline) {
	for _, b := range predefinedBaselines() {
		if b.name == name {
			return baselineCopyPrefix + name, &b.Baseline
		}
	}
	return "", nil
}

// A Converted baseline comes with the warnings that CreatePatchBaseline would give.
type Converted struct {
	Name     string
	Baseline *definition.Baseline
	Notes    []string
}

// Convert translates the output of GetPatchBaseline.
func Convert(exported []byte) (*Converted, error) {
	var req model.CreatePatchBaselineRequest
	if err := json.Unmarshal(exported, &req); err != nil {
		return nil, err
	}
	var fields map[string]any
	if err := json.Unmarshal(exported, &fields); err != nil {
		return nil, err
	}
	b, err := parseBaselineFields(fields)
	if err != nil {
		return nil, err
	}

	c := &Converted{Name: escapeReservedName(req.Name), Baseline: b}

	// The API must return what its client sent. An import is free to approve what SSM has approved.
	if b.DelaysUnlikeSSM() {
		for i, r := range b.Rules {
			b.Rules[i] = definition.Rule{Filters: r.Filters, Level: r.Level, NonSecurity: r.NonSecurity}
		}
		c.Notes = append(c.Notes, "ApproveAfterDays and ApproveUntilDate are omitted: SSM ignores them for "+b.OperatingSystem+
			", but hosts would wait for them")
	}

	c.Notes = append(c.Notes, ruleNotes(b)...)
	c.Notes = append(c.Notes, nonSecurityNotes(c.Name, b, shapes.ValueOr(req.ApprovedPatchesEnableNonSecurity, false))...)
	c.Notes = append(c.Notes, inertNotes(c.Name, req.Sources, req.AvailableSecurityUpdatesComplianceStatus)...)
	return c, nil
}
