package run

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/trust/ops"
)

// PatchDelivery is how long after its turn a host may start an installation. A host
// that is interrupted by a crash continues by itself until then.
const PatchDelivery = 10 * time.Minute

// bindPatches adds each host's baseline, the patch ordering, and the dates on which the
// fleet first saw the updates that wait for approval.
func (c *Command) bindPatches(ctx context.Context, api *client.Client) (notes []string, err error) {
	req := &c.request
	if err := commandbuild.CheckBaselineOverride(req.Parameters); err != nil {
		return nil, err
	}
	if chosen := req.Parameters["Baselines"]; definition.IsBound(chosen) {
		// Mark the baselines as explicitly chosen, so that a rerun keeps them.
		req.Parameters["Baselines"] = append(slices.Clip(chosen), definition.ExplicitBaselines)
	}
	if err := api.BindBaselines(ctx, req, c.Nodes); err != nil {
		return nil, err
	}

	commandbuild.PatchOrder(req, len(c.Nodes))
	c.bindOwnRun()

	if !delaysApproval(req.Parameters) {
		return nil, nil
	}
	var a fleet.QueryInventoryResult
	if err := ops.QueryInventory.Call(ctx, api, fleet.QueryInventoryRequest{Query: patchspec.AskFirstSeen}, &a); err != nil {
		return []string{"approval delays count from when each host first saw an update, because the inventory query failed: " + err.Error()}, nil
	}
	for _, row := range a.Rows {
		req.Parameters["FirstSeen"] = append(req.Parameters["FirstSeen"], operator.CellText(row[0]))
	}
	return nil, nil
}

// Parameters returns the parameters of a bound command.
func (c *Command) Parameters() map[string][]string { return c.request.Parameters }

// PatchWarning returns a warning if a bound command installs patches, and otherwise "".
func (c *Command) PatchWarning() string {
	req := &c.request
	switch {
	case !document.Patches(req.DocumentName) || slices.Contains(req.Parameters["Operation"], patchspec.Scan):
		return ""
	case slices.Contains(req.Parameters["RebootOption"], "NoReboot"):
		return "This command installs patches. It does not reboot the hosts."
	}
	return "This command installs patches and may reboot the hosts."
}

// delaysApproval reports whether a baseline in the parameters approves by date.
func delaysApproval(parameters map[string][]string) bool {
	texts := slices.Clone(parameters["BaselineOverride"])
	for _, entry := range parameters["Baselines"] {
		_, _, content := definition.Carried(entry)
		texts = append(texts, string(content))
	}

	byDate := func(r definition.Rule) bool { return r.AfterDays > 0 || !r.Until.IsZero() }
	return slices.ContainsFunc(texts, func(text string) bool {
		b, err := definition.ParseBaseline([]byte(text))
		return err == nil && slices.ContainsFunc(b.Rules, byDate)
	})
}

// carriedNames lists the stored baselines in a Baselines parameter.
func carriedNames(entries []string) string {
	var names []string
	for _, entry := range entries {
		if name, _, _ := definition.Carried(entry); !definition.BuiltIn(name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return cmp.Or(strings.Join(names, ", "), "none")
}
