package definition

import (
	"encoding/json"
	"time"
)

// JSON returns the baseline in SSM's format, which ParseBaseline reads back unchanged.
func (b *Baseline) JSON() []byte {
	file := struct {
		Kind                           string `json:"kind"`
		OperatingSystem                string
		Description                    string         `json:",omitempty"`
		PatchGroups                    []string       `json:",omitempty"`
		DefaultBaseline                bool           `json:",omitempty"`
		GlobalFilters                  map[string]any `json:",omitempty"`
		ApprovalRules                  map[string]any `json:",omitempty"`
		ApprovedPatches                []string       `json:",omitempty"`
		ApprovedPatchesComplianceLevel string         `json:",omitempty"`
		RejectedPatches                []string       `json:",omitempty"`
		RejectedPatchesAction          string         `json:",omitempty"`
	}{
		Kind:                           "baseline",
		OperatingSystem:                b.OperatingSystem,
		Description:                    b.Description,
		PatchGroups:                    b.PatchGroups,
		DefaultBaseline:                b.Default,
		ApprovedPatches:                b.Approved,
		ApprovedPatchesComplianceLevel: b.Level,
		RejectedPatches:                b.Rejected,
	}
	if b.Block {
		file.RejectedPatchesAction = "BLOCK"
	}
	if len(b.Global) > 0 {
		file.GlobalFilters = filterGroup(b.Global)
	}

	var rules []map[string]any
	for _, r := range b.Rules {
		rules = append(rules, r.fields())
	}
	if rules != nil {
		file.ApprovalRules = map[string]any{"PatchRules": rules}
	}

	text, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		panic(err) // unreachable: strings, numbers and lists always encode
	}
	return append(text, '\n')
}

// UntilDate returns the rule's ApproveUntilDate, or "" if it has none.
func (r *Rule) UntilDate() string {
	if r.Until.IsZero() {
		return ""
	}
	return r.Until.AddDate(0, 0, -1).Format(time.DateOnly)
}

func (r *Rule) fields() map[string]any {
	grouped := min(len(r.Filters), maxFilters)
	m := map[string]any{"PatchFilterGroup": filterGroup(r.Filters[:grouped])}

	// Filters beyond maxFilters came from short-form keys, which are unique, so write them back that way.
	for _, f := range r.Filters[grouped:] {
		m[f.Key] = append([]string{}, f.Values...)
	}

	if r.Until.IsZero() {
		m["ApproveAfterDays"] = r.AfterDays
	} else {
		m["ApproveUntilDate"] = r.UntilDate()
	}
	if r.Level != "" {
		m["ComplianceLevel"] = r.Level
	}
	if r.NonSecurity {
		m["EnableNonSecurity"] = true
	}
	return m
}

func filterGroup(all []Filter) map[string]any {
	type filter struct {
		Key    string   `json:",omitempty"`
		Values []string `json:",omitempty"`
	}
	list := []filter{}
	for _, f := range all {
		list = append(list, filter(f))
	}
	return map[string]any{"PatchFilters": list}
}
