package gateway

// Patch groups and defaults are part of the baselines' contents. The fleet does not stop two
// baselines from claiming the same hosts, and patch commands fail while they do. So after a
// new claim, the baselines are read again in case another client made one at the same time.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/query"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

func (c *call) registerPatchGroup(ctx context.Context, req *model.RegisterPatchBaselineForPatchGroupRequest) (*model.RegisterPatchBaselineForPatchGroupResult, error) {
	group := req.PatchGroup
	if err := fleet.CheckLabel(definition.PatchGroup, group); err != nil {
		return nil, err
	}
	if strings.TrimSpace(group) != group {
		return nil, unsupported("a PatchGroup that begins or ends with a space")
	}

	result := &model.RegisterPatchBaselineForPatchGroupResult{PatchGroup: group}
	added := false
	register := func(all baselineList, b *baseline) error {
		result.BaselineId = b.id()
		rival := all.first(func(other *baseline) bool {
			return other != b && other.OperatingSystem == b.OperatingSystem && slices.Contains(other.PatchGroups, group)
		})
		if rival != nil {
			if added {
				if err := c.dropPatchGroup(ctx, b, group); err != nil {
					return err
				}
			}
			return awsjson.Errorf("AlreadyExistsException", "the patch group %q already has the %s baseline %s (%s)",
				group, b.OperatingSystem, rival.ssmName(), rival.id())
		}

		if added || slices.Contains(b.PatchGroups, group) {
			return nil
		}
		err := c.setPatchGroups(ctx, b, append(slices.Clip(b.PatchGroups), group))
		added = err == nil
		return err
	}

	err := c.withBaseline(ctx, req.BaselineId, register)
	if added {
		// The second pass withdraws the claim if another client made one at the same time.
		err = c.withBaseline(ctx, req.BaselineId, register)
	}
	return result, err
}

func (c *call) dropPatchGroup(ctx context.Context, b *baseline, group string) error {
	if !slices.Contains(b.PatchGroups, group) {
		return nil
	}
	return c.setPatchGroups(ctx, b, slices.DeleteFunc(slices.Clone(b.PatchGroups), func(g string) bool { return g == group }))
}

func (c *call) deregisterPatchGroup(ctx context.Context, req *model.DeregisterPatchBaselineForPatchGroupRequest) (*model.DeregisterPatchBaselineForPatchGroupResult, error) {
	result := &model.DeregisterPatchBaselineForPatchGroupResult{PatchGroup: req.PatchGroup}
	err := c.withBaseline(ctx, req.BaselineId, func(_ baselineList, b *baseline) error {
		result.BaselineId = b.id()
		return c.dropPatchGroup(ctx, b, req.PatchGroup)
	})
	return result, recode(err, fleet.NotFound, "InvalidResourceId")
}

// moveDefaultBaseline makes chosen the only default of its system, with one atomic request.
func (c *call) moveDefaultBaseline(ctx context.Context, all baselineList, chosen *baseline) (changed bool, err error) {
	var changes []client.Change
	for _, b := range all {
		if b.fallback() || b.OperatingSystem != chosen.OperatingSystem {
			continue
		}
		isDefault := b.name == chosen.name
		if isDefault != b.Default {
			if err := c.prepareCopy(ctx, &b); err != nil {
				return false, err
			}
			ch := change{Change: client.Change{DefineItem: fleet.DefineItem{Name: b.stored.Name, Expect: b.stored.Newest}}}
			b.assign(&ch, b.PatchGroups, isDefault)
			changes = append(changes, ch.Change)
		}
	}

	_, err = c.api.Define(ctx, baselineKind.typ, changes)
	if fleet.KindOf(err) == fleet.Conflict {
		err = fmt.Errorf("%w: %w", errEditConflict, err)
	}
	return len(changes) > 0, err
}

func (c *call) registerDefaultBaseline(ctx context.Context, req *model.RegisterDefaultPatchBaselineRequest) (*model.RegisterDefaultPatchBaselineResult, error) {
	result := new(model.RegisterDefaultPatchBaselineResult)

	// Repeat until a pass changes nothing, in case another client set a default at the same time.
	for range maxEditTries {
		changed := false
		err := c.withBaseline(ctx, req.BaselineId, func(all baselineList, b *baseline) (err error) {
			result.BaselineId = b.id()
			changed, err = c.moveDefaultBaseline(ctx, all, b)
			return err
		})
		if err != nil || !changed {
			return result, err
		}
	}
	return nil, errEditConflict
}

func (c *call) effectiveBaseline(ctx context.Context, system, group string) (*baseline, error) {
	all, err := c.baselines(ctx)
	if err != nil {
		return nil, err
	}
	return all.effective(system, group)
}

func (c *call) getDefaultBaseline(ctx context.Context, req *model.GetDefaultPatchBaselineRequest) (*model.GetDefaultPatchBaselineResult, error) {
	b, err := c.effectiveBaseline(ctx, req.OperatingSystem, "")
	if err != nil {
		return nil, err
	}
	return &model.GetDefaultPatchBaselineResult{BaselineId: b.id(), OperatingSystem: b.OperatingSystem}, nil
}

func (c *call) getBaselineForGroup(ctx context.Context, req *model.GetPatchBaselineForPatchGroupRequest) (*model.GetPatchBaselineForPatchGroupResult, error) {
	b, err := c.effectiveBaseline(ctx, req.OperatingSystem, req.PatchGroup)
	if err != nil {
		return nil, err
	}
	return &model.GetPatchBaselineForPatchGroupResult{
		BaselineId:      b.id(),
		OperatingSystem: b.OperatingSystem,
		PatchGroup:      req.PatchGroup,
	}, nil
}

func (c *call) describePatchGroups(ctx context.Context, req *model.DescribePatchGroupsRequest) (*model.DescribePatchGroupsResult, error) {
	type mapping = model.PatchGroupPatchBaselineMapping
	all, err := c.baselines(ctx)
	if err != nil {
		return nil, err
	}

	var found []mapping
	for _, b := range all {
		identity := all.identity(&b)
		for _, group := range slices.Compact(slices.Sorted(slices.Values(b.PatchGroups))) {
			found = append(found, mapping{PatchGroup: group, BaselineIdentity: &identity})
		}
	}

	fields := filterFields[mapping]{
		"NAME_PREFIX":      func(m *mapping) []string { return patchNamePrefixes(m.PatchGroup) },
		"OPERATING_SYSTEM": func(m *mapping) []string { return []string{m.BaselineIdentity.OperatingSystem} },
	}
	sortKey := func(m *mapping) string { return m.PatchGroup + "\x00" + m.BaselineIdentity.BaselineId }
	found, next, err := filteredPage(c, found, fields, req.Filters, awsjson.Validation, sortKey)
	return &model.DescribePatchGroupsResult{Mappings: found, NextToken: next}, err
}

func (c *call) getPatchSnapshot(ctx context.Context, req *model.GetDeployablePatchSnapshotForInstanceRequest) (*model.GetDeployablePatchSnapshotForInstanceResult, error) {
	n, err := c.node(ctx, req.InstanceId, true)
	if err != nil {
		return nil, recode(err, fleet.NotFound, awsjson.Validation)
	}

	var host patchspec.Row
	sql := "SELECT PlatformId, PlatformVersion, PlatformName, Product FROM instance LEFT JOIN patch_summary USING (node_id)" +
		" WHERE node_id = " + query.Literal(req.InstanceId)
	if _, err := query.EachRow(ctx, c.api, sql, "", func(row patchspec.Row) { host = row }, n.InstanceId); err != nil {
		return nil, err
	}

	system, product := patchspec.Platform(host["PlatformId"], host["PlatformVersion"])
	if system == "" {
		system, product = host.Report().System(), host["Product"]
	}
	if host["PlatformId"] == "windows" { // only a scan finds its product
		system = definition.Windows
	}
	switch {
	case host == nil:
		return nil, awsjson.Errorf("UnsupportedOperatingSystem", "%s has not reported its operating system yet", req.InstanceId)
	case system == "":
		return nil, awsjson.Errorf("UnsupportedOperatingSystem", "fleet has no baseline for %.100q", host["PlatformName"]).
			WithHint("if it is derived from a supported system, scan the host first")
	}

	b, err := c.effectiveBaseline(ctx, system, n.Labels[definition.PatchGroup])
	if err != nil {
		return nil, err
	}
	token := c.server.links.add(c.key.ID, []byte(encode(b.describe())), time.Now())
	return &model.GetDeployablePatchSnapshotForInstanceResult{
		InstanceId:          req.InstanceId,
		SnapshotId:          req.SnapshotId,
		Product:             product,
		SnapshotDownloadUrl: c.origin + linkPath + token,
	}, nil
}
