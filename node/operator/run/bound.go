package run

import (
	"context"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
)

// DocumentHash returns the SHA-256 of the command's document. Call BindDocument first.
func (c *Command) DocumentHash() string { return c.request.DocumentHash }

// UnsupportedPlatforms returns the platforms on which preconditions skip every step, if
// some step runs on another. Call BindDocument first.
func (c *Command) UnsupportedPlatforms() []string {
	if c.parsed == nil || slices.ContainsFunc(c.parsed.Steps, func(s document.Step) bool { return len(s.Precondition) == 0 }) {
		return nil
	}
	steps, _, _ := document.Resolve(c.parsed, c.request.Parameters, document.CarriedBy(c.request.Parameters)) // BindDocument already validated the parameters
	all := []string{document.PlatformLinux, document.PlatformMacOS, document.PlatformWindows}
	unsupported := slices.DeleteFunc(slices.Clone(all), func(platform string) bool {
		return slices.ContainsFunc(steps, func(s document.Step) bool { met, _ := s.Precondition.Met(platform); return met })
	})
	if len(unsupported) == len(all) {
		return nil
	}
	return unsupported
}

// platformNotes warns if untested code would change the command's hosts.
func (c *Command) platformNotes() []string {
	d := c.parsed
	if !platforms.Experimental(c.Nodes) || d == nil && c.request.DocumentName == patch.Document { // package patching warns earlier
		return nil
	}
	if d == nil {
		content, _, _ := document.BuiltinByDigest(c.request.DocumentName, c.request.DocumentHash)
		if d, _ = document.Parse(content); d == nil {
			return nil
		}
	}
	return platforms.OfDocument(c.Nodes, d, c.request.Parameters)
}

// OwnParameters returns a command's parameters without those that binding adds.
func OwnParameters(cmd *ssm.Command) map[string][]string {
	own := map[string][]string{}
	maps.Copy(own, cmd.Parameters)
	maps.DeleteFunc(own, func(name string, _ []string) bool {
		return document.IsCarried(name) || cmd.DocumentName == patch.Document && (name == "Baselines" || name == "FirstSeen")
	})
	return own
}

// refuseUnsafeCheck fails if a host could make changes, because its release ignores Check in a
// step without the input check.
func (c *Command) refuseUnsafeCheck(ctx context.Context, api *client.Client) error {
	if c.parsed == nil || !document.AsksForCheck(c.request.Parameters) {
		return nil
	}
	implied := document.Inspect(c.parsed, c.request.Parameters).Implied
	if len(implied) == 0 {
		return nil
	}
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{}) // a selection has no versions
	for _, n := range nodes {
		switch unknown := n.AgentVersion == ""; {
		case !unknown && !targets.Before040(n):
		case !slices.ContainsFunc(c.Nodes, func(selected fleet.NodeView) bool { return selected.InstanceId == n.InstanceId }):
		case unknown:
			return fleet.Errorf(fleet.Conflict, "the version of %s is unknown, and %s", n.Name, implied[0].Text).WithHint("or leave it out with --exclude")
		default:
			return fleet.Errorf(fleet.Conflict, "this check would change %s: %s", n.Name, implied[0].Text)
		}
	}
	return err
}
