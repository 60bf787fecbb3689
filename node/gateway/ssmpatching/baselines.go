package ssmpatching

// SSM's baselines have some fields that fleet's do not. Clients such as Terraform expect to read back
// what they wrote, so these fields are kept in annotations: text that is stored with a definition.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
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
	if !enabled && b.OperatingSystem != definition.Windows { // in SSM, the field is only for Linux
		c.Warn("hosts install the ApprovedPatches of " + ch.Name +
			" whether or not they are security updates, although " + baselineNonSecurityField + " is false")
	}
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

	if len(sources) > 0 {
		c.Warn("the " + baselineSourcesField + " of " + ch.Name + " have no effect: hosts get patches from their configured repositories")
	}
	if available == "NON_COMPLIANT" {
		c.Warn("the " + baselineAvailableField + " of " + ch.Name + " has no effect: only approved patches affect compliance")
	}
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

// overlayBaseline returns a baseline with the fields of the request in place of its own.
func overlayBaseline(c *call.Call, old definition.Baseline) (*definition.Baseline, error) {
	// A baseline is stored in SSM's format, so the request parses as one without its other fields.
	fields := maps.Clone(c.Fields)
	for _, name := range []string{"ClientToken", "Tags", "Replace", baselineSourcesField} {
		delete(fields, name)
	}
	fields["OperatingSystem"] = old.OperatingSystem
	sent, err := definition.ParseBaseline([]byte(shapes.Encode(fields)))
	if err != nil {
		return nil, err
	}

	for _, flaw := range sent.Flaws() {
		c.Warn(flaw + "; hosts with this baseline will be unknown")
	}
	if sent.DelaysUnlikeSSM() {
		c.Warn("hosts apply ApproveAfterDays and ApproveUntilDate, which SSM ignores for " + sent.OperatingSystem +
			": patches are not missing until then")
	}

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

func createBaseline(
	ctx context.Context, c *call.Call, req *model.CreatePatchBaselineRequest,
) (*model.CreatePatchBaselineResult, error) {
	req.OperatingSystem = cmp.Or(req.OperatingSystem, definition.Windows)
	b, err := overlayBaseline(c, definition.Baseline{OperatingSystem: req.OperatingSystem})
	if err != nil {
		return nil, err
	}

	// Escape names that fleet reserves but SSM accepts, such as amazon-linux. A name can also
	// become reserved through the suffix that objects.Create adds.
	name := req.Name
	if definition.BuiltIn(name) || strings.HasPrefix(name, baselineCopyPrefix) || definition.BuiltIn(name+"-2") {
		name = "_" + name[:min(len(name), objects.MaxName-1)]
	}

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

func getBaseline(ctx context.Context, c *call.Call, req *model.GetPatchBaselineRequest) (*model.GetPatchBaselineResult, error) {
	all, err := listBaselines(ctx, c)
	if err != nil {
		return nil, err
	}
	b, err := all.find(req.BaselineId)
	if err != nil {
		return nil, err
	}
	return b.describe(), nil
}

func (all baselineList) identity(b *baseline) model.PatchBaselineIdentity {
	return model.PatchBaselineIdentity{
		BaselineId:          b.id(),
		BaselineName:        b.ssmName(),
		BaselineDescription: b.Description,
		OperatingSystem:     b.OperatingSystem,
		DefaultBaseline:     all.isDefault(b),
	}
}

// patchNamePrefixes returns all values of a NAME_PREFIX filter that match a name, because package
// listing only tests for equality. For "db", they are "", "*", "d", "d*", "db" and "db*".
func patchNamePrefixes(name string) (all []string) {
	for i := range len(name) + 1 {
		all = append(all, name[:i], name[:i]+"*")
	}
	return all
}

// baselineFilters gives, for each filter key, the values that match a baseline.
var baselineFilters = listing.Filters[baseline]{
	"NAME_PREFIX":      func(b *baseline) []string { return patchNamePrefixes(b.ssmName()) },
	"OPERATING_SYSTEM": func(b *baseline) []string { return []string{b.OperatingSystem} },
	"OWNER": func(b *baseline) []string {
		if b.predefined() {
			return []string{"All", "AWS"}
		}
		return []string{"All", "Self"}
	},
}

func describeBaselines(
	ctx context.Context, c *call.Call, req *model.DescribePatchBaselinesRequest,
) (*model.DescribePatchBaselinesResult, error) {
	isUnknownOwner := func(v string) bool { return v != "AWS" && v != "Self" && v != "All" }
	for _, f := range req.Filters {
		if f.Key == "OWNER" && slices.ContainsFunc(f.Values, isUnknownOwner) {
			return nil, awsjson.Invalidf("the filter OWNER has the values AWS, Self and All")
		}
	}

	all, err := listBaselines(ctx, c)
	if err != nil {
		return nil, err
	}

	// fleet also predefines baselines for systems that SSM's OperatingSystem cannot name. Omit those.
	isFleetOnly := func(b baseline) bool { return b.predefined() && !strings.HasPrefix(b.name, "AWS-") }
	listed := slices.DeleteFunc(slices.Clone(all), isFleetOnly)

	sortKey := func(b *baseline) string { return b.name }
	page, next, err := listing.FilteredPage(c, listed, baselineFilters, req.Filters, awsjson.Validation, sortKey) // empty on error
	identities := operator.Map(page, func(b baseline) model.PatchBaselineIdentity { return all.identity(&b) })
	return &model.DescribePatchBaselinesResult{BaselineIdentities: identities, NextToken: next}, err
}
