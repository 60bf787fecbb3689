package ssmpatching

// This file creates, updates and deletes patch baselines, which are the rules that approve patches.
// Fields that only SSM has are kept in annotations, so that clients can read back what they wrote.

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/definition"
)

func createBaseline(
	ctx context.Context, c *call.Call, req *model.CreatePatchBaselineRequest,
) (*model.CreatePatchBaselineResult, error) {
	req.OperatingSystem = cmp.Or(req.OperatingSystem, definition.Windows)
	b, err := overlayBaseline(c, definition.Baseline{OperatingSystem: req.OperatingSystem})
	if err != nil {
		return nil, err
	}

	name := escapeReservedName(req.Name)
	v, err := objects.Create(ctx, c, objects.Baseline, name, req.ClientToken, func(ch *objects.Change) error {
		ch.Content = b.JSON()
		ch.Rename(req.Name)
		annotateNonSecurity(c, ch, b, shapes.ValueOr(req.ApprovedPatchesEnableNonSecurity, false))
		const replace = false
		annotateInert(c, ch, req.Sources, req.AvailableSecurityUpdatesComplianceStatus, replace)
		return ch.Tag(nil, req.Tags)
	})
	if err != nil {
		return nil, awserr.Recode(err, fleet.TooLarge, awserr.LimitExceeded)
	}
	return &model.CreatePatchBaselineResult{BaselineId: definition.BaselineID(v.Name)}, nil
}

// escapeReservedName prefixes "_" to a name that fleet reserves but SSM accepts, such as amazon-linux.
func escapeReservedName(name string) string {
	reserved := definition.BuiltIn(name) || strings.HasPrefix(name, baselineCopyPrefix)

	// If the name is taken, objects.Create adds a suffix, which turns "amazon" into the reserved "amazon-2".
	if reserved || definition.BuiltIn(name+"-2") {
		return "_" + name[:min(len(name), objects.MaxName-1)]
	}
	return name
}

func updateBaseline(
	ctx context.Context, c *call.Call, req *model.UpdatePatchBaselineRequest,
) (*model.UpdatePatchBaselineResult, error) {
	replace := shapes.ValueOr(req.Replace, false)
	if replace && req.Name == "" {
		return nil, awsjson.Invalidf("Replace requires Name")
	}

	var result model.UpdatePatchBaselineResult
	err := withBaseline(ctx, c, req.BaselineId, func(_ baselineList, b *baseline) error {
		updated, err := b.applyUpdate(ctx, c, req)
		if err != nil {
			return err
		}
		result = shapes.Convert[model.UpdatePatchBaselineResult](updated.describe())
		return nil
	})
	return &result, err
}

// applyUpdate stores the baseline that results from applying req to b, and returns it.
func (b *baseline) applyUpdate(ctx context.Context, c *call.Call, req *model.UpdatePatchBaselineRequest) (*baseline, error) {
	if b.predefined() {
		return nil, awsjson.Invalidf("the predefined baseline %s cannot be changed", b.name)
	}

	// Replace resets the fields that the request omits, except those that it cannot set.
	replace := shapes.ValueOr(req.Replace, false)
	kept := b.Baseline
	if replace {
		kept = definition.Baseline{OperatingSystem: b.OperatingSystem, PatchGroups: b.PatchGroups, Default: b.Default}
	}
	next, err := overlayBaseline(c, kept)
	if err != nil {
		return nil, err
	}

	keptNonSecurity := !replace && b.approvesNonSecurity()
	nonSecurity := shapes.ValueOr(req.ApprovedPatchesEnableNonSecurity, keptNonSecurity)
	v, err := defineBaseline(ctx, c, b, func(ch *objects.Change) {
		b.rewrite(ch, *next)
		ch.Rename(cmp.Or(req.Name, b.ssmName()))
		annotateNonSecurity(c, ch, next, nonSecurity)
		annotateInert(c, ch, req.Sources, req.AvailableSecurityUpdatesComplianceStatus, replace)
	})
	if err != nil {
		return nil, err
	}
	return &baseline{Baseline: *next, name: b.name, stored: *v}, nil
}

func deleteBaseline(
	ctx context.Context, c *call.Call, req *model.DeletePatchBaselineRequest,
) (*model.DeletePatchBaselineResult, error) {
	err := withBaseline(ctx, c, req.BaselineId, func(_ baselineList, b *baseline) error {
		switch {
		case b.predefined():
			return awsjson.Invalidf("the predefined baseline %s cannot be deleted", b.name)
		case len(b.PatchGroups) > 0:
			return awsjson.Errorf("ResourceInUseException",
				"the baseline %s is registered for the patch group %q", b.ssmName(), b.PatchGroups[0])
		case b.Default:
			return awsjson.Errorf("ResourceInUseException", "the baseline %s is the default for %s", b.ssmName(), b.OperatingSystem)
		}
		_, err := defineBaseline(ctx, c, b, func(ch *objects.Change) { ch.Remove = true })
		return err
	})
	if awserr.KindOf(err) == fleet.NotFound { // SSM has no error for a baseline that is already gone
		err = nil
	}
	return &model.DeletePatchBaselineResult{BaselineId: objects.Baseline.WithoutARN(req.BaselineId)}, err
}

// parseBaselineFields reads the fields of a request or response. A baseline is stored in SSM's format, so
// they parse as one, once those that it cannot have are deleted.
func parseBaselineFields(fields map[string]any) (*definition.Baseline, error) {
	for _, name := range []string{"ClientToken", "Tags", "Replace", baselineSourcesField} {
		delete(fields, name)
	}
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == nil }) // a field that is not set
	return definition.ParseNewBaseline([]byte(shapes.Encode(fields)))
}

// ruleNotes returns the warnings about a baseline's rules and lists of patches.
func ruleNotes(b *definition.Baseline) (notes []string) {
	for _, flaw := range b.Flaws() {
		notes = append(notes, flaw+"; hosts with this baseline will be unknown")
	}
	if b.DelaysUnlikeSSM() {
		notes = append(notes, "hosts apply ApproveAfterDays and ApproveUntilDate, which SSM ignores for "+b.OperatingSystem+
			": patches are not missing until then")
	}
	return notes
}

// overlayBaseline returns a baseline with the fields of the request in place of its own.
func overlayBaseline(c *call.Call, old definition.Baseline) (*definition.Baseline, error) {
	fields := maps.Clone(c.Fields)
	fields["OperatingSystem"] = old.OperatingSystem
	sent, err := parseBaselineFields(fields)
	if err != nil {
		return nil, err
	}
	c.Warn(ruleNotes(sent)...)

	next := old
	if c.Has("Description") {
		next.Description = sent.Description
	}
	if c.Has("GlobalFilters") {
		next.Global = sent.Global
	}
	if c.Has("ApprovalRules") {
		next.Rules = sent.Rules
	}
	if c.Has("ApprovedPatches") {
		next.Approved = sent.Approved
	}
	if c.Has("ApprovedPatchesComplianceLevel") {
		next.Level = sent.Level
	}
	if c.Has("RejectedPatches") {
		next.Rejected = sent.Rejected
	}
	if c.Has("RejectedPatchesAction") {
		next.Block = sent.Block
	}
	return &next, nil
}
