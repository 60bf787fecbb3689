package console

// One row of the list of hosts, and how rows are filtered and sorted.

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/condition"
	"fleet/node/operator/patching"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
)

// The patch states of a row.
const (
	patchesCritical = "critical" // a critical patch is missing
	patchesMissing  = "missing"  // the host is not compliant for another reason
	patchesUnknown  = "unknown"
	patchesComplete = "patched"
)

var urgentPatchesFirst = []string{patchesCritical, patchesMissing, patchesUnknown, patchesComplete}

// Problems that do not come from package condition.
const (
	hostWarning      condition.Kind = "Warning"
	hostOutOfService condition.Kind = "OutOfService"
)

// A hostRow has what the list shows besides the host itself.
type hostRow struct {
	host *fleet.NodeView

	System   string
	Patches  string // one of the patch states
	Reboot   bool   // it is pending. This is unknown if Patches is, or if the host is offline
	Problems []condition.Problem
	Doubt    string // why it may have other problems
}

// rowOf returns a host's row.
func (all hostConditions) rowOf(n *fleet.NodeView) hostRow {
	row := hostRow{host: n, Patches: patchesUnknown, Doubt: "no report from this host"}
	if h := all.hosts[n.InstanceId]; h != nil {
		row.System, row.Doubt = h.System, h.Doubt
		row.Problems = slices.Clone(h.Problems)
	}
	for _, code := range n.Warnings {
		row.addWarning(code)
	}
	if d := all.patches[n.InstanceId]; d != nil {
		row.Patches, row.Reboot = patchStateOf(d), d.Reboot
		if d.OutOfService {
			const cause = "patching left it drained, or stopped a service"
			row.Problems = append(row.Problems, condition.Problem{Kind: hostOutOfService, Title: "Out of service", Cause: cause, Severe: true})
		}
	}

	// The list of hosts can be newer than their conditions.
	if n.PingStatus != fleet.PingOnline {
		if row.Patches == patchesComplete {
			row.Patches = patchesUnknown
		}
		row.Reboot = false
		row.Doubt = cmp.Or(row.Doubt, "the host is offline")
	}
	slices.SortStableFunc(row.Problems, condition.SevereFirst)
	return row
}

// patchStateOf keeps what an offline host was last missing, because going offline installs nothing.
func patchStateOf(d *patching.HostDigest) string {
	switch {
	case d.LastCritical:
		return patchesCritical
	case d.LastVerdict == patching.NonCompliant:
		return patchesMissing
	case d.Verdict == patching.Compliant:
		return patchesComplete
	}
	return patchesUnknown
}

// addWarning adds a warning of the host's agent as a problem, unless it is only a notice.
func (r *hostRow) addWarning(code string) {
	kind, _ := warning.Of(code) // a code of a newer release is its own title
	if kind.Severity == warning.Notice {
		return
	}

	// The inventory says more about a full disk, so that is not listed twice.
	isDisk := func(p condition.Problem) bool { return p.Kind == condition.DiskFull }
	if i := slices.IndexFunc(r.Problems, isDisk); i >= 0 && code == warning.DiskFull.Code {
		r.Problems[i].Severe = true
		return
	}
	r.Problems = append(r.Problems, condition.Problem{Kind: hostWarning, Title: kind.Title, Severe: kind.Severity == warning.Critical})
}

// trouble ranks a row by its problems. A healthy host has the lowest rank.
func (r *hostRow) trouble() int {
	switch {
	case r.host.PingStatus != fleet.PingOnline, len(r.Problems) > 0 && r.Problems[0].Severe:
		return 3
	case len(r.Problems) > 0:
		return 2
	case r.Doubt != "":
		return 1
	}
	return 0
}

// hostFilters are the values of hostSearch.Only.
var hostFilters = map[string]func(*hostRow) bool{
	"problems":  func(r *hostRow) bool { return len(r.Problems) > 0 || r.host.PingStatus != fleet.PingOnline },
	"critical":  func(r *hostRow) bool { return r.Patches == patchesCritical },
	"unpatched": func(r *hostRow) bool { return r.Patches == patchesCritical || r.Patches == patchesMissing },
	"reboot":    func(r *hostRow) bool { return r.Reboot },
	"unscanned": func(r *hostRow) bool { return r.Patches == patchesUnknown },
}

// hostOrders are the values of hostSearch.Sort. Each puts first what is most in need of attention.
var hostOrders = map[string]func(a, b *hostRow) int{
	"name":   func(a, b *hostRow) int { return nodeset.Compare(a.host.Name, b.host.Name) },
	"system": func(a, b *hostRow) int { return nodeset.Compare(a.System, b.System) },
	"status": func(a, b *hostRow) int {
		return trueFirst(a.host.PingStatus != fleet.PingOnline, b.host.PingStatus != fleet.PingOnline)
	},
	"patches": func(a, b *hostRow) int {
		return slices.Index(urgentPatchesFirst, a.Patches) - slices.Index(urgentPatchesFirst, b.Patches)
	},
	"reboot":   func(a, b *hostRow) int { return trueFirst(a.Reboot, b.Reboot) },
	"problems": func(a, b *hostRow) int { return b.trouble() - a.trouble() },
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
