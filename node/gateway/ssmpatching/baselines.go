package ssmpatching

// SSM's baselines have some fields that fleet's do not. Clients such as Terraform expect to read back
// what they wrote, so these fields are kept in annotations: text that is stored with a definition.

import (
	"cmp"
	"strconv"

	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/spec/definition"
)

const (
	// Hosts install explicitly approved patches whether or not they are security updates. So this
	// field is reported as true if a baseline has approved patches, unless an annotation of the
	// same name overrides it.
	baselineNonSecurityField = "ApprovedPatchesEnableNonSecurity"

	// These fields have no effect, and are stored in annotations of the same names.
	baselineSourcesField   = "Sources"
	baselineAvailableField = "AvailableSecurityUpdatesComplianceStatus"

	unspecifiedPatchLevel = "UNSPECIFIED"
)

func (b *baseline) ssmName() string {
	if b.predefined() {
		return b.name
	}
	return objects.SSMName(&b.stored)
}

func (b *baseline) approvesNonSecurity() bool {
	if annotated := objects.Annotation[*bool](&b.stored, baselineNonSecurityField); annotated != nil {
		return *annotated
	}
	return len(b.Approved) > 0
}

// annotateNonSecurity stores the client's value of ApprovedPatchesEnableNonSecurity, if it
// differs from the value that would be reported by default.
func annotateNonSecurity(c *call.Call, ch *objects.Change, b *definition.Baseline, enabled bool) {
	enabledByDefault := len(b.Approved) > 0
	if enabled == enabledByDefault {
		ch.Annotate(baselineNonSecurityField, "") // removes the annotation
		return
	}

	ch.Annotate(baselineNonSecurityField, strconv.FormatBool(enabled))
	c.Warn(nonSecurityNotes(ch.Name, b, enabled)...)
}

func nonSecurityNotes(name string, b *definition.Baseline, enabled bool) []string {
	if enabled || len(b.Approved) == 0 || b.OperatingSystem == definition.Windows { // in SSM, the field is only for Linux
		return nil
	}
	return []string{"hosts install the ApprovedPatches of " + name +
		" whether or not they are security updates, although " + baselineNonSecurityField + " is false"}
}

// annotateInert stores the fields that hosts do not use. Those that the request omits are kept,
// unless replace is set.
func annotateInert(c *call.Call, ch *objects.Change, sources []model.PatchSource, available string, replace bool) {
	if replace || c.Has(baselineSourcesField) {
		ch.Annotate(baselineSourcesField, sources)
	}
	if replace || available != "" {
		ch.Annotate(baselineAvailableField, available == "NON_COMPLIANT")
	}
	c.Warn(inertNotes(ch.Name, sources, available)...)
}

func inertNotes(name string, sources []model.PatchSource, available string) (notes []string) {
	if len(sources) > 0 {
		notes = append(notes, "the "+baselineSourcesField+" of "+name+" have no effect: hosts get patches from their configured repositories")
	}
	if available == "NON_COMPLIANT" {
		notes = append(notes, "the "+baselineAvailableField+" of "+name+" has no effect: only approved patches affect compliance")
	}
	return notes
}

// describeFilterGroup converts filters to SSM's form, in which no list is nil.
func describeFilterGroup(filters []definition.Filter) model.PatchFilterGroup {
	described := []model.PatchFilter{}
	for _, f := range filters {
		values := append([]string{}, f.Values...)
		described = append(described, model.PatchFilter{Key: f.Key, Values: values})
	}
	return model.PatchFilterGroup{PatchFilters: described}
}

// describe returns the baseline in SSM's form. It includes empty lists and groups, because Terraform requires them.
func (b *baseline) describe() *model.GetPatchBaselineResult {
	d := &model.GetPatchBaselineResult{
		BaselineId:      b.id(),
		Name:            b.ssmName(),
		Description:     b.Description,
		OperatingSystem: b.OperatingSystem,
		PatchGroups:     b.PatchGroups,
		GlobalFilters:   new(describeFilterGroup(b.Global)),
		ApprovalRules:   &model.PatchRuleGroup{PatchRules: []model.PatchRule{}},

		ApprovedPatches:                  b.Approved,
		ApprovedPatchesComplianceLevel:   cmp.Or(b.Level, unspecifiedPatchLevel),
		ApprovedPatchesEnableNonSecurity: new(b.approvesNonSecurity()),
		RejectedPatches:                  b.Rejected,
		RejectedPatchesAction:            "ALLOW_AS_DEPENDENCY",

		AvailableSecurityUpdatesComplianceStatus: "COMPLIANT",
		Sources:                                  objects.Annotation[[]model.PatchSource](&b.stored, baselineSourcesField),
	}
	if objects.Annotation[bool](&b.stored, baselineAvailableField) {
		d.AvailableSecurityUpdatesComplianceStatus = "NON_COMPLIANT"
	}
	if b.Block {
		d.RejectedPatchesAction = "BLOCK"
	}
	if !b.predefined() {
		d.CreatedDate = objects.CreatedAt(&b.stored)
		d.ModifiedDate = shapes.TimeOf(b.stored.Modified)
	}

	for _, r := range b.Rules {
		rule := model.PatchRule{
			PatchFilterGroup:  describeFilterGroup(r.Filters),
			ComplianceLevel:   cmp.Or(r.Level, unspecifiedPatchLevel),
			EnableNonSecurity: new(r.NonSecurity),
			ApproveUntilDate:  r.UntilDate(),
		}
		if r.Until.IsZero() {
			rule.ApproveAfterDays = new(r.AfterDays)
		}
		d.ApprovalRules.PatchRules = append(d.ApprovalRules.PatchRules, rule)
	}
	return d
}
