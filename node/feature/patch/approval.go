package patch

import (
	"strings"
	"time"

	"fleet/node/spec/definition"
)

// Update returns the package, architecture and version that a reported patch offers.
func (patch *Patch) Update() (name, arch, version string) {
	t := patch.Target()
	return t.Name, t.Arch, t.Version
}

// Approval returns SSM's DeploymentStatus of a patch that a scan with b reported, or "" if b
// neither approves nor rejects it. from is the day on which a pending approval takes effect.
func (patch *Patch) Approval(b *definition.Baseline) (status string, from time.Time) {
	from, err := time.Parse(ApprovedFromPrefix+time.DateOnly+" on", patch.Reason)
	switch {
	case err == nil:
		return "PENDING_APPROVAL", from
	case strings.HasPrefix(patch.Reason, RejectedReason):
		return "EXPLICIT_REJECTED", from
	case patch.Level == "":
		return "", from
	case MatchesList(b.Approved, patch.Target(), patch.IDs):
		return "EXPLICIT_APPROVED", from
	}
	return "APPROVED", from
}
