package patchspec

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
	"fleet/node/storedreason"
)

// Update returns the package, architecture and version that a reported patch offers.
func (patch *Patch) Update() (name, arch, version string) {
	t := patch.Target()
	return t.Name, t.Arch, t.Version
}

// Approval returns SSM's DeploymentStatus of a patch that a scan with b reported, or "" if b
// neither approves nor rejects it. from is the day on which a pending approval takes effect.
func (patch *Patch) Approval(b *definition.Baseline) (status string, from time.Time) {
	if day, pending := storedreason.ApprovalDay(patch.Reason); pending {
		return "PENDING_APPROVAL", day
	}

	switch {
	case storedreason.IsRejected(patch.Reason):
		status = "EXPLICIT_REJECTED"
	case patch.Level == "": // an approval would have given it a compliance level
		status = ""
	case MatchesList(b.Approved, patch.Target(), patch.IDs):
		status = "EXPLICIT_APPROVED"
	default:
		status = "APPROVED"
	}
	return status, time.Time{}
}

// HigherLevel returns the higher of two compliance levels, ignoring "".
func HigherLevel(a, b string) string {
	if a == "" {
		return b
	}
	// Levels starts with the highest.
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

	// For example, the version 1:3.0.7-27 has the epoch 1, is 3.0.7-27 without it, and 3.0.7 upstream.
	version := p.Version
	epoch, plain, ok := strings.Cut(version, ":")
	if !ok {
		epoch, plain = "0", version
	}
	upstream, _, _ := strings.Cut(plain, "-")

	forms := []string{
		p.Name,                              // openssl
		p.ID(),                              // openssl.x86_64
		p.Name + "-" + upstream,             // openssl-3.0.7
		p.Name + "-" + plain,                // openssl-3.0.7-27
		p.Name + "-" + plain + "." + p.Arch, // openssl-3.0.7-27.x86_64
		p.Name + "-" + epoch + ":" + plain,  // openssl-1:3.0.7-27
		p.Name + "-" + epoch + ":" + plain + "." + p.Arch, // openssl-1:3.0.7-27.x86_64
		epoch + ":" + p.Name + "-" + plain + "." + p.Arch, // 1:openssl-3.0.7-27.x86_64
		p.Name + "=" + version,                            // openssl=1:3.0.7-27
		p.Name + "=" + plain,                              // openssl=3.0.7-27
		p.Name + ":" + p.Arch,                             // openssl:x86_64
		p.ID() + ":" + version,                            // openssl.x86_64:1:3.0.7-27
	}
	forms = append(forms, ids...)
	return slices.ContainsFunc(list, func(pattern string) bool { return definition.Fits(pattern, forms) })
}
