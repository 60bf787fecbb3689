package patchspec

import (
	"cmp"
	"slices"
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

// HigherLevel returns the higher of two compliance levels, ignoring "".
func HigherLevel(a, b string) string {
	if a == "" {
		return b
	}
	if b != "" && slices.Index(definition.Levels, b) < slices.Index(definition.Levels, a) {
		return b
	}
	return a
}

// Target is the version that a patch installs.
func (patch *Patch) Target() Target {
	name, arch := SplitID(cmp.Or(patch.Replacement, patch.Name))
	return Target{Name: name, Arch: arch, Version: patch.Offered}
}

// MatchesList reports whether a baseline's list matches a package version, either by name in one of
// SSM's formats, or by advisory or CVE.
func MatchesList(list []string, p Target, ids []string) bool {
	if len(list) == 0 {
		return false
	}

	version := p.Version
	epoch, plain, ok := strings.Cut(version, ":")
	if !ok {
		epoch, plain = "0", version
	}
	upstream, _, _ := strings.Cut(plain, "-")

	forms := []string{
		p.Name,
		p.ID(),
		p.Name + "-" + upstream,
		p.Name + "-" + plain,
		p.Name + "-" + plain + "." + p.Arch,
		p.Name + "-" + epoch + ":" + plain,
		p.Name + "-" + epoch + ":" + plain + "." + p.Arch,
		epoch + ":" + p.Name + "-" + plain + "." + p.Arch,
		p.Name + "=" + version,
		p.Name + "=" + plain,
		p.Name + ":" + p.Arch,
		p.ID() + ":" + version,
	}
	forms = append(forms, ids...)
	return slices.ContainsFunc(list, func(pattern string) bool { return definition.Fits(pattern, forms) })
}
