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
		CriticalNonCompliantCount:    h.summaryCount("CriticalNonCompliantCount"),
		SecurityNonCompliantCount:    h.summaryCount("SecurityNonCompliantCount"),
		OtherNonCompliantCount:       h.summaryCount("OtherNonCompliantCount"),
	}
	if r.Operation != patchspec.Scan {
		s.Operation = patchspec.Install
	}

	// A stored baseline is reported as NAME:VERSION. One that came with the command, as the parameter
	// BaselineOverride, is neither stored nor built in, and has no ID.
	name, version := fleet.CutSelector(r.Baseline)
	if version != "" || definition.BuiltIn(name) {
		s.BaselineId = definition.BaselineID(name)
	}
	if at, err := time.Parse(time.DateTime, h.Summary["LastNoRebootInstallOperationTime"]); err == nil {
		s.LastNoRebootInstallOperationTime = ClampTime(at)
	}

	h.showNonCompliance(&s)
	return s
}

// summaryCount returns a column of the host's patch summary, or nil if it has no number.
func (h *Host) summaryCount(column string) *int {
	n, err := strconv.Atoi(h.Summary[column])
	if err != nil {
		return nil
	}
	return new(ClampNumber(n))
}

// showNonCompliance adjusts the counts of a host that is not compliant although none of its packages
// is at fault, for example because its scan failed. SSM's state has only counts and no verdict, so
// the host would otherwise appear compliant. The counts that best describe the cause become 1.
func (h *Host) showNonCompliance(s *patchspec.InstanceState) {
	packageProblems := s.MissingCount + s.FailedCount + *s.InstalledPendingRebootCount + *s.InstalledRejectedCount
	if h.Verdict() == Compliant || packageProblems != 0 {
		return
	}

	s.OtherNonCompliantCount = new(1)
	if h.Report.Error != "" || len(h.Report.Stopped) > 0 || h.Verdict() == Unknown {
		s.FailedCount = 1
	}
	needsRebootOrRestart := len(h.Report.Reboot) > 0 || len(h.Report.Restart) > 0
	if needsRebootOrRestart {
		s.InstalledPendingRebootCount = new(1)
	}
}
