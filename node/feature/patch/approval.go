package patch

import (
	"strings"
	"time"

	"fleet/node/spec/definition"
)

// Update returns the package, architecture and version that a reported patch offers.
func (patch *Patch) Update() (name, arch, version string) {
	t := patch.target()
	return t.name, t.arch, t.version
}

// Approval returns SSM's DeploymentStatus of a patch that a scan with b reported, or "" if b
// neither approves nor rejects it. from is the day on which a pending approval takes effect.
func (patch *Patch) Approval(b *definition.Baseline) (status string, from time.Time) {
	from, err := time.Parse(approvedFromPrefix+time.DateOnly+" on", patch.Reason)
	switch {
	case err == nil:
		return "PENDING_APPROVAL", from
	case strings.HasPrefix(patch.Reason, rejected):
		return "EXPLICIT_REJECTED", from
	case patch.Level == "":
		return "", from
	case named(b.Approved, patch.target(), patch.IDs):
		return "EXPLICIT_APPROVED", from
	}
	return "APPROVED", from
}
