package gateway

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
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
	return ssmName(&b.stored)
}

func (b *baseline) approvesNonSecurity() bool {
	return valueOr(annotation[*bool](&b.stored, baselineNonSecurityField), len(b.Approved) > 0)
}

// annotateNonSecurity stores the client's value of ApprovedPatchesEnableNonSecurity, if it
// differs from the value that would be reported by default.
func (c *call) annotateNonSecurity(ch *change, b *definition.Baseline, sent bool) {
	if sent == (len(b.Approved) > 0) {
		ch.annotate(baselineNonSecurityField, "")
		return
	}

	ch.annotate(baselineNonSecurityField, strconv.FormatBool(sent))
	if !sent && b.OperatingSystem != definition.Windows { // in SSM, the field is only for Linux
		c.warn("hosts install the ApprovedPatches of " + ch.Name +
			" whether or not they are security updates, although " + baselineNonSecurityField + " is false")
	}
}

// annotateInert stores the fields that hosts do not use. Those that the request omits are kept,
// unless replace is set.
func (c *call) annotateInert(ch *change, sources []model.PatchSource, available string, replace bool) {
	if replace || c.has(baselineSourcesField) {
		ch.annotate(baselineSourcesField, sources)
	}
	if replace || available != "" {
		ch.annotate(baselineAvailableField, available == "NON_COMPLIANT")
	}

	if len(sources) > 0 {
		c.warn("the " + baselineSourcesField + " of " + ch.Name + " have no effect: hosts get patches from their configured repositories")
	}
	if available == "NON_COMPLIANT" {
		c.warn("the " + baselineAvailableField + " of " + ch.Name + " has no effect: only approved patches affect compliance")
	}
}

// describe returns empty lists and groups too, because Terraform requires them.
func (b *baseline) describe() *model.GetPatchBaselineResult {
	group := func(filters []definition.Filter) model.PatchFilterGroup {
		g := model.PatchFilterGroup{PatchFilters: []model.PatchFilter{}}
		for _, f := range filters {
			g.PatchFilters = append(g.PatchFilters, model.PatchFilter{Key: f.Key, Values: append([]string{}, f.Values...)})
		}
		return g
	}

	d := &model.GetPatchBaselineResult{
		BaselineId:      b.id(),
		Name:            b.ssmName(),
		Description:     b.Description,
		OperatingSystem: b.OperatingSystem,
		PatchGroups:     b.PatchGroups,
		GlobalFilters:   new(group(b.Global)),
		ApprovalRules:   &model.PatchRuleGroup{PatchRules: []model.PatchRule{}},

		ApprovedPatches:                  b.Approved,
		ApprovedPatchesComplianceLevel:   cmp.Or(b.Level, unspecifiedPatchLevel),
		ApprovedPatchesEnableNonSecurity: new(b.approvesNonSecurity()),
		RejectedPatches:                  b.Rejected,
		RejectedPatchesAction:            "ALLOW_AS_DEPENDENCY",

		AvailableSecurityUpdatesComplianceStatus: "COMPLIANT",
		Sources:                                  annotation[[]model.PatchSource](&b.stored, baselineSourcesField),
	}
	if annotation[bool](&b.stored, baselineAvailableField) {
		d.AvailableSecurityUpdatesComplianceStatus = "NON_COMPLIANT"
	}
	if b.Block {
		d.RejectedPatchesAction = "BLOCK"
	}
	if !b.predefined() {
		d.CreatedDate = createdAt(&b.stored)
		d.ModifiedDate = timeOf(b.stored.Modified)
	}

	for _, r := range b.Rules {
		rule := model.PatchRule{
			PatchFilterGroup:  group(r.Filters),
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
func (c *call) overlayBaseline(old definition.Baseline) (*definition.Baseline, error) {
	fields := maps.Clone(c.fields)
	maps.DeleteFunc(fields, func(name string, _ any) bool {
		return slices.Contains([]string{"ClientToken", "Tags", "Replace", baselineSourcesField}, name)
	})
	fields["OperatingSystem"] = old.OperatingSystem
	sent, err := definition.ParseBaseline([]byte(encode(fields)))
	if err != nil {
		return nil, err
	}

	for _, flaw := range sent.Flaws() {
		c.warn(flaw + "; hosts with this baseline will be unknown")
	}
	if sent.DelaysUnlikeSSM() {
		c.warn("hosts apply ApproveAfterDays and ApproveUntilDate, which SSM ignores for " + sent.OperatingSystem +
			": patches are not missing until then")
	}

	next := old
	setters := map[string]func(){
		"Description":                    func() { next.Description = sent.Description },
		"GlobalFilters":                  func() { next.Global = sent.Global },
		"ApprovalRules":                  func() { next.Rules = sent.Rules },
		"ApprovedPatches":                func() { next.Approved = sent.Approved },
		"ApprovedPatchesComplianceLevel": func() { next.Level = sent.Level },
		"RejectedPatches":                func() { next.Rejected = sent.Rejected },
		"RejectedPatchesAction":          func() { next.Block = sent.Block },
	}
	for name, set := range setters {
		if c.has(name) {
			set()
		}
	}
	return &next, nil
}

func (c *call) createBaseline(ctx context.Context, req *model.CreatePatchBaselineRequest) (*model.CreatePatchBaselineResult, error) {
	req.OperatingSystem = cmp.Or(req.OperatingSystem, definition.Windows)
	b, err := c.overlayBaseline(definition.Baseline{OperatingSystem: req.OperatingSystem})
	if err != nil {
		return nil, err
	}

	// Escape names that fleet reserves but SSM accepts, such as amazon-linux. A name can also
	// become reserved through the suffix that create adds.
	name := req.Name
	if definition.BuiltIn(name) || strings.HasPrefix(name, baselineCopyPrefix) || definition.BuiltIn(name+"-2") {
		name = "_" + name[:min(len(name), maxName-1)]
	}

	v, err := c.create(ctx, baselineKind, name, req.ClientToken, func(ch *change) error {
		ch.Content = b.JSON()
		ch.rename(req.Name)
		c.annotateNonSecurity(ch, b, valueOr(req.ApprovedPatchesEnableNonSecurity, false))
		c.annotateInert(ch, req.Sources, req.AvailableSecurityUpdatesComplianceStatus, false)
		return ch.tag(nil, req.Tags)
	})
	if err != nil {
		return nil, recode(err, fleet.TooLarge, limitExceeded)
	}
	return &model.CreatePatchBaselineResult{BaselineId: definition.BaselineID(v.Name)}, nil
}

func (c *call) updateBaseline(ctx context.Context, req *model.UpdatePatchBaselineRequest) (*model.UpdatePatchBaselineResult, error) {
	replace := valueOr(req.Replace, false)
	if replace && req.Name == "" {
		return nil, awsjson.Invalidf("Replace requires Name")
	}

	var result model.UpdatePatchBaselineResult
	return &result, c.withBaseline(ctx, req.BaselineId, func(_ baselineList, b *baseline) error {
		if b.predefined() {
			return awsjson.Invalidf("the predefined baseline %s cannot be changed", b.name)
		}

		kept := b.Baseline
		if replace {
			kept = definition.Baseline{OperatingSystem: b.OperatingSystem, PatchGroups: b.PatchGroups, Default: b.Default}
		}
		next, err := c.overlayBaseline(kept)
		if err != nil {
			return err
		}

		v, err := c.defineBaseline(ctx, b, func(ch *change) {
			b.rewrite(ch, *next)
			ch.rename(cmp.Or(req.Name, b.ssmName()))
			c.annotateNonSecurity(ch, next, valueOr(req.ApprovedPatchesEnableNonSecurity, !replace && b.approvesNonSecurity()))
			c.annotateInert(ch, req.Sources, req.AvailableSecurityUpdatesComplianceStatus, replace)
		})
		if err != nil {
			return err
		}
		updated := &baseline{Baseline: *next, name: b.name, stored: *v}
		result = convert[model.UpdatePatchBaselineResult](updated.describe())
		return nil
	})
}

func (c *call) deleteBaseline(ctx context.Context, req *model.DeletePatchBaselineRequest) (*model.DeletePatchBaselineResult, error) {
	err := c.withBaseline(ctx, req.BaselineId, func(_ baselineList, b *baseline) error {
		switch {
		case b.predefined():
			return awsjson.Invalidf("the predefined baseline %s cannot be deleted", b.name)
		case len(b.PatchGroups) > 0:
			return awsjson.Errorf("ResourceInUseException",
				"the baseline %s is registered for the patch group %q", b.ssmName(), b.PatchGroups[0])
		case b.Default:
			return awsjson.Errorf("ResourceInUseException", "the baseline %s is the default for %s", b.ssmName(), b.OperatingSystem)
		}
		_, err := c.defineBaseline(ctx, b, func(ch *change) { ch.Remove = true })
		return err
	})
	if kindOf(err) == fleet.NotFound { // SSM has no error for a baseline that is already gone
		err = nil
	}
	return &model.DeletePatchBaselineResult{BaselineId: baselineKind.withoutARN(req.BaselineId)}, err
}

func (c *call) getBaseline(ctx context.Context, req *model.GetPatchBaselineRequest) (*model.GetPatchBaselineResult, error) {
	all, err := c.baselines(ctx)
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

// patchNamePrefixes returns the values of a NAME_PREFIX filter that match a name.
func patchNamePrefixes(name string) (all []string) {
	for i := range len(name) + 1 {
		all = append(all, name[:i], name[:i]+"*")
	}
	return all
}

func (c *call) describeBaselines(ctx context.Context, req *model.DescribePatchBaselinesRequest) (*model.DescribePatchBaselinesResult, error) {
	for _, f := range req.Filters {
		if f.Key == "OWNER" && slices.ContainsFunc(f.Values, func(v string) bool { return v != "AWS" && v != "Self" && v != "All" }) {
			return nil, awsjson.Invalidf("the filter OWNER has the values AWS, Self and All")
		}
	}

	all, err := c.baselines(ctx)
	if err != nil {
		return nil, err
	}

	// SSM has no OperatingSystem for the baselines that fleet adds to the predefined ones.
	found := slices.DeleteFunc(slices.Clone(all), func(b baseline) bool { return b.predefined() && !strings.HasPrefix(b.name, "AWS-") })
	fields := filterFields[baseline]{
		"NAME_PREFIX":      func(b *baseline) []string { return patchNamePrefixes(b.ssmName()) },
		"OPERATING_SYSTEM": func(b *baseline) []string { return []string{b.OperatingSystem} },
		"OWNER": func(b *baseline) []string {
			if b.predefined() {
				return []string{"All", "AWS"}
			}
			return []string{"All", "Self"}
		},
	}
	found, next, err := filteredPage(c, found, fields, req.Filters, awsjson.Validation, func(b *baseline) string { return b.name })
	identities := operator.Map(found, func(b baseline) model.PatchBaselineIdentity { return all.identity(&b) })
	return &model.DescribePatchBaselinesResult{BaselineIdentities: identities, NextToken: next}, err
}
