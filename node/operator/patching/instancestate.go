package patching

import (
	"math"
	"strconv"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// ClampTime limits a time that a host reported to the range of SSM's type. An SDK can reject a
// whole response for one value, and one host would then hide the state of the others.
func ClampTime(t time.Time) ssm.Time { return ssm.Time(min(max(t.Unix(), 0), math.MaxUint32)) }

// ClampNumber is like ClampTime, for a count.
func ClampNumber(n int) int { return min(max(n, 0), math.MaxInt32) }

// InstanceState returns the state of a host that has a report, in SSM's terms.
func (h *Host) InstanceState() patchspec.InstanceState {
	r := h.Report
	count := func(state patchspec.State) int { return ClampNumber(r.Counts[state]) }
	reported := func(column string) *int {
		if n, err := strconv.Atoi(h.Summary[column]); err == nil {
			return new(ClampNumber(n))
		}
		return nil
	}

	s := patchspec.InstanceState{
		InstanceId:         string(h.InstanceId),
		PatchGroup:         h.PatchGroup,
		Operation:          patchspec.Scan,
		OperationStartTime: ClampTime(r.Started),
		OperationEndTime:   ClampTime(r.Ended),
		RebootOption:       r.RebootOption,

		InstalledCount:               count(patchspec.Installed),
		InstalledOtherCount:          count(patchspec.InstalledOther),
		InstalledPendingRebootCount:  new(count(patchspec.PendingReboot)),
		InstalledRejectedCount:       new(count(patchspec.InstalledRejects)),
		MissingCount:                 count(patchspec.Missing),
		FailedCount:                  count(patchspec.Failed),
		NotApplicableCount:           count(patchspec.NotApplicable),
		UnreportedNotApplicableCount: new(0),
		CriticalNonCompliantCount:    reported("CriticalNonCompliantCount"),
		SecurityNonCompliantCount:    reported("SecurityNonCompliantCount"),
		OtherNonCompliantCount:       reported("OtherNonCompliantCount"),
	}
	if r.Operation != patchspec.Scan {
		s.Operation = patchspec.Install
	}
	if name, version := fleet.CutSelector(r.Baseline); version != "" || definition.BuiltIn(name) { // a BaselineOverride has no ID
		s.BaselineId = definition.BaselineID(name)
	}
	if at, err := time.Parse(time.DateTime, h.Summary["LastNoRebootInstallOperationTime"]); err == nil {
		s.LastNoRebootInstallOperationTime = ClampTime(at)
	}

	problems := s.MissingCount + s.FailedCount + *s.InstalledPendingRebootCount + *s.InstalledRejectedCount
	if h.Verdict() != Compliant && problems == 0 {
		s.OtherNonCompliantCount = new(1) // the host is non-compliant although no package is, and a count must show that
		if r.Error != "" || h.Verdict() == Unknown {
			s.FailedCount = 1
		}
		if len(r.Reboot)+len(r.Restart) > 0 {
			s.InstalledPendingRebootCount = new(1)
		}
	}
	return s
}
