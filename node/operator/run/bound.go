package run

// Before a command is sent, it is "bound": completed with the fleet's current documents, stored
// parameters and patch baselines. This file inspects a command whose document is bound.

import (
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/operator/platforms"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/unsealed"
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
	unsupported := []string{}
	for _, platform := range all {
		if !anyStepRunsOn(steps, platform) {
			unsupported = append(unsupported, platform)
		}
	}
	if len(unsupported) == len(all) {
		return nil
	}
	return unsupported
}

func anyStepRunsOn(steps []document.Step, platform string) bool {
	return slices.ContainsFunc(steps, func(s document.Step) bool {
		met, _ := s.Precondition.Met(platform)
		return met
	})
}

// platformNotes warns if the command would change a Windows or macOS host with an action that is
// untested or unsupported there.
func (c *Command) platformNotes() []string {
	if !platforms.Experimental(c.Nodes) {
		return nil
	}

	if c.parsed != nil {
		return platforms.OfDocument(c.Nodes, c.parsed, c.request.Parameters)
	}
	if c.request.DocumentName == patchspec.Document {
		return nil // package patching warns earlier
	}

	// BindDocument does not parse the document of a request that already has its digest, so look for
	// it among the built-in ones. Any other document fails to parse here, and gets no warnings.
	content, _, _ := document.BuiltinByDigest(c.request.DocumentName, c.request.DocumentHash)
	builtIn, _ := document.Parse(content)
	if builtIn == nil {
		return nil
	}
	return platforms.OfDocument(c.Nodes, builtIn, c.request.Parameters)
}

// OwnParameters returns a command's parameters without those that binding adds.
func OwnParameters(cmd *ssm.Command) map[string][]string {
	own := map[string][]string{}
	maps.Copy(own, cmd.Parameters)
	maps.DeleteFunc(own, func(name string, _ []string) bool { return document.IsCarried(name) })
	delete(own, unsealed.ShownParameter)
	if document.Patches(cmd.DocumentName) {
		delete(own, "Baselines")
		delete(own, "FirstSeen")
	}
	return own
}
