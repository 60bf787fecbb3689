package compliance

import (
	"context"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
)

// Patches returns the patch state of all hosts as a rule. No stored rule can have its
// name. As with any rule, a finding counts even if the data is old or incomplete.
func Patches(ctx context.Context, api *client.Client, at string, now time.Time, maxAge patching.MaxAge) (*Standing, error) {
	const name, title, severity = "fleet:patches", "Hosts have the patches that their baseline approves", "HIGH"
	p := patching.NewSet(nil, now)
	p.At = at
	if err := p.HostsOfTheDay(ctx, api, true); err != nil {
		return nil, err
	}
	if err := p.Load(ctx, api, maxAge); query.Rejected(err) {
		s := newStanding(name, title, severity, nil)
		return s, s.fail(ctx, api, at, err)
	} else if err != nil {
		return nil, err
	}
	var verdicts []Verdict
	for _, h := range p.Hosts {
		v := Verdict{ID: h.InstanceId, Name: h.Name, Status: h.Verdict(), Reason: h.Explain()}
		if r := h.Report; r != nil {
			if v.Captured = r.Ended; r.Baseline != "" {
				v.Reason = strings.TrimPrefix(v.Reason+"; baseline "+r.Baseline, "; ")
			}
			if r.Legacy() && v.Status == patching.Compliant { // it never checked its evidence
				v.Status = patching.Unknown
			}
			for _, one := range patching.Offending(r) {
				v.Status, v.Rows = patching.NonCompliant, append(v.Rows, map[string]any{
					"Package": one.Name, "Installed": one.Version, "Offered": strings.TrimSpace(one.Replacement + " " + one.Offered), "State": one.State,
					"Classification": one.Classification, "Severity": one.Severity, "IDs": strings.Join(one.IDs, ","), "Reason": one.Reason,
				})
			}
		}
		verdicts = append(verdicts, v)
	}
	return newStanding(name, title, severity, verdicts), nil
}
