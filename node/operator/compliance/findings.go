package compliance

// This file exports verdicts as Security Hub findings.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/spec/findingspec"
)

// MaxImport is the number of findings that Security Hub accepts in one request.
const MaxImport = 100

func (s *Standing) finding(v *Verdict) *findingspec.Finding {
	f := &findingspec.Finding{
		Rule:     s.Rule,
		Version:  s.Version,
		Title:    s.Title,
		Severity: s.Severity,
		Document: s.Document,
		Patches:  v.Scan,
	}
	if s.Rule == ExploitedRule && len(v.Rows) > 0 {
		f.CVEs = operator.CellText(v.Rows[0]["CVEs"])
	}
	switch {
	case v.Status == patching.Compliant:
		f.Status = findingspec.Compliant
	case v.Status != patching.NonCompliant:
		f.Status = findingspec.Unknown
	case v.Sync == fleet.SyncFailed:
		f.Status = findingspec.Failed
	case v.Sync == fleet.SyncDrifted:
		f.Status = findingspec.Drifted
	default:
		f.Status = findingspec.NonCompliant
	}
	return f
}

// ASFF returns a finding for every rule and host, in the AWS Security Finding Format.
func (r *Report) ASFF(account findingspec.Account, now time.Time) (all []map[string]any) {
	for _, s := range r.Rules {
		for i := range s.Hosts {
			v := &s.Hosts[i]
			all = append(all, s.finding(v).ASFF(fleet.AuditHost{ID: v.ID, Name: v.Name}, account, now))
		}
	}
	return all
}
