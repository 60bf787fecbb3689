package run

import (
	"context"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// DocumentHash returns the SHA-256 of the command's document. Call BindDocument first.
func (c *Command) DocumentHash() string { return c.request.DocumentHash }

// UnsupportedPlatforms returns the platforms on which preconditions skip every step, if
// some step runs on another. Call BindDocument first.
func (c *Command) UnsupportedPlatforms() []string {
	unconditional := func(s document.Step) bool { return len(s.Precondition) == 0 }
	if c.parsed == nil || slices.ContainsFunc(c.parsed.Steps, unconditional) {
		return nil
	}

	// BindDocument already validated the parameters.
	steps, _, _ := document.Resolve(c.parsed, c.request.Parameters, document.CarriedBy(c.request.Parameters))

	all := []string{document.PlatformLinux, document.PlatformMacOS, document.PlatformWindows}
	unsupported := slices.DeleteFunc(slices.Clone(all), func(platform string) bool {
		return slices.ContainsFunc(steps, func(s document.Step) bool {
			met, _ := s.Precondition.Met(platform)
			return met
		})
	})
	if len(unsupported) == len(all) {
		return nil
	}
	return unsupported
}

// platformNotes warns if untested code would change the command's hosts.
func (c *Command) platformNotes() []string {
	if !platforms.Experimental(c.Nodes) {
		return nil
	}

	d := c.parsed
	if d == nil {
		if c.request.DocumentName == patchspec.Document {
			return nil // package patching warns earlier
		}
		content, _, _ := document.BuiltinByDigest(c.request.DocumentName, c.request.DocumentHash)
		d, _ = document.Parse(content)
		if d == nil {
			return nil
		}
	}
	return platforms.OfDocument(c.Nodes, d, c.request.Parameters)
}

// OwnParameters returns a command's parameters without those that binding adds.
func OwnParameters(cmd *ssm.Command) map[string][]string {
	own := map[string][]string{}
	maps.Copy(own, cmd.Parameters)
	maps.DeleteFunc(own, func(name string, _ []string) bool { return document.IsCarried(name) })
	if document.Patches(cmd.DocumentName) {
		delete(own, "Baselines")
		delete(own, "FirstSeen")
	}
	return own
}

// refuseUnsafeCheck fails if a dry run could change a host. The parameter Check asks for a dry run
// of the whole document, but releases before 0.4.0 ignore it in steps that lack the input "check".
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
		unknown := n.AgentVersion == ""
		if !unknown && !targets.Before040(n) {
			continue
		}
		if !slices.ContainsFunc(c.Nodes, func(selected fleet.NodeView) bool { return selected.InstanceId == n.InstanceId }) {
			continue
		}

		if unknown {
			return fleet.Errorf(fleet.Conflict, "the version of %s is unknown, and %s", n.Name, implied[0].Text).
				WithHint("or leave it out with --exclude")
		}
		return fleet.Errorf(fleet.Conflict, "this check would change %s: %s", n.Name, implied[0].Text)
	}
	return err
}
