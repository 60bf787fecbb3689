package sessions

import (
	"testing"

	"fleet/node/fleet"
)

func TestRecordingStatus(t *testing.T) {
	policies := []*RecordingPolicy{{Name: "web", Version: 2, RecordingPolicy: fleet.RecordingPolicy{Labels: []fleet.LabelFilter{{Key: "web"}}}}}
	const old = "the agent does not report Fleet:SessionPolicy: upgrade it"
	for name, c := range map[string]struct {
		label   string
		offline bool
		report  []any // Recording, RecordingRequired, Syslog, HostAuditors, Policies
		problem string
		want    string
	}{
		"confirmed":            {"web", false, []any{1, 0, 0, 0, "web:2"}, "", RecordingOn},
		"earlier version":      {"web", false, []any{1, 0, 0, 0, "web:1"}, "", RecordingPending},
		"removal is pending":   {"db", false, []any{1, 0, 0, 0, "web:2"}, "", RecordingPending},
		"own auditors":         {"db", false, []any{1, 1, 0, 1, nil}, "", RecordingOn},
		"not covered":          {"db", false, []any{0, 0, 0, 0, nil}, "", RecordingOff},
		"no auditors":          {"db", false, []any{0, 1, 0, 0, nil}, "", RecordingRefusing},
		"offline, confirmed":   {"web", true, []any{1, 0, 0, 0, "web:2"}, "stale", RecordingOn},
		"offline, unconfirmed": {"web", true, []any{0, 0, 0, 0, nil}, "stale", RecordingUnknown},
		"stale report":         {"web", false, []any{1, 0, 0, 0, "web:2"}, "stale", RecordingUnknown},
		"no report":            {"db", false, nil, "", RecordingUnknown},
		"earlier release":      {"web", false, nil, old, RecordingNeedsUpgrade},
	} {
		node, reports := fleet.NodeView{InstanceId: "mi-1", Labels: map[string]string{c.label: ""}}, &fleet.QueryInventoryResult{}
		if !c.offline {
			node.PingStatus = fleet.PingOnline
		}
		if c.report != nil {
			reports.Rows = [][]any{append([]any{"mi-1"}, c.report...)}
		}
		if c.problem != "" {
			reports.Unknown = []fleet.UnknownFacts{{InstanceId: "mi-1", Problem: c.problem}}
		}
		if got := assessRecording(policies, []fleet.NodeView{node}, reports, ""); len(got) != 1 || got[0].Status != c.want {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}
