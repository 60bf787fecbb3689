package patching

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// Values of Host.Verdict.
const (
	Compliant    = "COMPLIANT"
	NonCompliant = "NON_COMPLIANT"
	Unknown      = "UNKNOWN"
)

// LegacyResult is the caveat that is shown with a stored report from release 0.2.0.
const LegacyResult = "older release (0.2.0) on the host or voter: sources, dependencies, reboots and --only are not verified; upgrade fleet and scan again"

// Host is the patch state of one host.
type Host struct {
	InstanceId fleet.NodeID      `json:"InstanceId"`
	Name       string            `json:"Name"`
	CommandId  string            `json:"CommandId,omitempty"`
	Status     string            `json:"Status,omitempty"` // status of the command on this host
	Reason     string            `json:"Reason,omitempty"`
	Report     *patchspec.Report `json:"Report,omitempty"` // nil if the state is unknown
	Silent     bool              `json:"Silent,omitempty"` // the host has stopped reporting; Report is its last report

	Compliance string   `json:"Compliance"` // COMPLIANT, NON_COMPLIANT or UNKNOWN
	PatchGroup string   `json:"PatchGroup,omitempty"`
	Legacy     bool     `json:"Legacy,omitempty"` // see patchspec.Report.Legacy
	Warnings   []string `json:"Warnings,omitempty"`

	// These belong to Reason; use Has and Remark.
	ReasonCodes []fleet.ReasonCode `json:"ReasonCodes,omitempty"`
	PatchRemark *fleet.PatchRemark `json:"PatchRemark,omitempty"`

	Summary patchspec.Row `json:"-"` // the row of patch_summary that Load made Report from
}

func newHost(n fleet.NodeView) *Host {
	return &Host{InstanceId: n.InstanceId, Name: cmp.Or(n.Name, string(n.InstanceId)), PatchGroup: n.Labels[definition.PatchGroup]}
}

// Has reports whether the host's reason has a code.
func (h *Host) Has(code fleet.ReasonCode) bool {
	return fleet.HasReason(code, h.Reason, h.ReasonCodes...)
}

// Remark returns the remark of a successful installation.
func (h *Host) Remark() fleet.PatchRemark { return fleet.RemarkOf(h.PatchRemark, h.Reason) }

// setUnknown records why the voters do not know the host's state.
func (h *Host) setUnknown(u fleet.UnknownFacts) {
	h.Reason = query.UnknownCause(u)
	if u.ProblemCode != "" {
		h.ReasonCodes = []fleet.ReasonCode{u.ProblemCode}
	}
}

// Untouched reports whether the command did not run on the host.
func (h *Host) Untouched() bool { return h.Status == "" || h.Status == fleet.Terminated.Details() }

// Unmatched reports whether no pattern of --only matches anything on the host.
func (h *Host) Unmatched() bool {
	return h.Report != nil && len(h.Report.Only) > 0 && len(h.Report.Unmatched) == len(h.Report.Only)
}

// Doubt returns why a host's patch state is unknown, or "".
func (h *Host) Doubt() string {
	switch {
	case h.Report == nil:
		return cmp.Or(h.Reason, "never scanned")
	case h.Silent:
		return cmp.Or(h.Reason, "not reporting")
	}
	return h.Report.Doubt()
}

// Verdict returns Compliant, NonCompliant or Unknown.
func (h *Host) Verdict() string {
	switch {
	case h.Doubt() != "":
		return Unknown
	case h.Report.Compliant():
		return Compliant
	}
	return NonCompliant
}

// Explain returns the notes on a host's status, excluding its patches.
func (h *Host) Explain() string {
	all := []string{h.Doubt()}
	if r := h.Report; r != nil {
		all = append(all, r.Error, r.ServicesProblem(), Withheld(r.Security))
		for _, why := range r.Reboot {
			all = append(all, "needs a reboot: "+why)
		}
		for _, name := range r.Restart {
			all = append(all, "needs a restart: "+name)
		}
		all = append(all, r.Notes...)
		if r.Legacy() {
			all = append(all, LegacyResult)
		}
	}
	all = append(all, h.Warnings...)

	all = slices.Compact(all) // the doubt or the services can be the report's error
	all = slices.DeleteFunc(all, func(s string) bool { return s == "" })
	return strings.Join(all, "; ")
}

// Offending returns the patches that make a host non-compliant.
func Offending(r *patchspec.Report) []patchspec.Patch {
	return r.Of(patchspec.Missing, patchspec.Failed, patchspec.InstalledRejects, patchspec.PendingReboot)
}

// Withheld describes the security fixes that an installation leaves out, if there are any.
func Withheld(s patchspec.Withheld) string {
	if s == (patchspec.Withheld{}) {
		return ""
	}
	return fmt.Sprintf("security fixes left out: %d waiting, %d rejected, %d pinned, %d not approved",
		s.Waiting, s.Rejected, s.Pinned, s.Unapproved)
}
