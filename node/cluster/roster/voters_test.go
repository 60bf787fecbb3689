package roster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

func TestSkewWarning(t *testing.T) {
	tests := []struct {
		name   string
		mine   string
		voters []string
		want   string // in the message; "" for none
	}{
		{"nothing heard", "1.0.0", nil, ""},
		{"the same", "1.0.0", []string{"1.0.0"}, ""},
		{"behind", "1.0.0", []string{"1.1.0"}, "this host runs fleet 1.0.0, the voters run 1.1.0"},
		{"the voters differ", "1.0.0", []string{"1.0.0", "1.1.0"}, "the voters run 1.0.0 and 1.1.0"},
	}
	for _, tt := range tests {
		ws := skewWarning(tt.mine, tt.voters)
		switch {
		case tt.want == "" && len(ws) == 0:
		case tt.want == "" || len(ws) != 1 || ws[0].Code != warning.VersionSkew.Code || !strings.Contains(ws[0].Message, tt.want) || ws[0].Remedy == "":
			t.Errorf("%s: %+v", tt.name, ws)
		}
	}
}

func TestUnreachableWarning(t *testing.T) {
	if ws := unreachableWarning(nil, 3, false); ws != nil {
		t.Errorf("all answer: %+v", ws)
	}
	if ws := unreachableWarning([]string{"host2"}, 1, true); !strings.Contains(ws[0].Remedy, "join it again") {
		t.Errorf("after a restore: %v", ws)
	}
	ws := unreachableWarning([]string{"host2 10.0.0.2:7790"}, 3, true)
	if len(ws) != 1 || ws[0].Code != warning.VotersUnreachable.Code || ws[0].Message != "this host cannot reach 1 of 3 voters: host2 10.0.0.2:7790" ||
		!strings.Contains(ws[0].Remedy, "fleet doctor") {
		t.Errorf("%+v", ws)
	}
}

func TestVoterReachability(t *testing.T) {
	var tc Voters
	a, b := fleet.NodeID("mi-00000000000000001"), fleet.NodeID("mi-00000000000000002")
	now := time.Unix(100, 0)
	const interval = 10 * time.Second
	down := func(at time.Time) bool { return tc.pruneAndCopy([]fleet.NodeID{a, b})[a].unreached(at, interval) }
	no := errors.New("no")
	tc.Note(a, now, no)
	tc.RecordVersion(b, "1.2.3", now)
	tc.Note(b, now, nil)
	if rows := tc.pruneAndCopy([]fleet.NodeID{a, b}); rows[b].version != "1.2.3" || rows[b].unreached(now, interval) {
		t.Errorf("%+v", rows)
	}
	if down(now) {
		t.Error("a single failed heartbeat marks the voter unreachable")
	}
	now = now.Add(interval)
	tc.Note(a, now, no)
	if !down(now) {
		t.Error("a voter that did not answer for an interval is not unreachable")
	}
	if down(now.Add(5 * interval)) {
		t.Error("a stale failure still marks the voter unreachable")
	}
	tc.Note(a, now, nil)
	if down(now) {
		t.Error("a voter that answers again is still unreachable")
	}
	tc.Note(a, now, no)
	if down(now) {
		t.Error("failures from before the last success still count")
	}
	// Former voters are dropped.
	if rows := tc.pruneAndCopy([]fleet.NodeID{a}); len(rows) != 1 {
		t.Errorf("%+v", rows)
	}
}

// A host sends heartbeats to two of the voters, so what the third once reported goes stale.
func TestSkewWarningEndsWithTheUpgrade(t *testing.T) {
	var tracker Voters
	voters := []fleet.NodeID{"a", "b", "c"}
	const interval = 15 * time.Second
	now := time.Unix(100, 0)
	round := func(version string, asked ...fleet.NodeID) []fleet.Warning {
		now = now.Add(interval * 4 / 5)
		for i, id := range asked {
			tracker.RecordVersion(id, version, now.Add(time.Duration(i)*time.Second))
		}
		name := func(id fleet.NodeID) string { return string(id) }
		return tracker.Warnings(voters, false, name, name, "2.0.0", now, interval)
	}
	if ws := round("1.0.0", "a", "c"); len(ws) != 1 {
		t.Errorf("before the voters are upgraded: %+v", ws)
	}
	if ws := round("2.0.0", "a", "b"); len(ws) != 0 {
		t.Errorf("one round after the upgrade: %+v", ws)
	}
}

func TestSkewRemedy(t *testing.T) {
	for _, tt := range []struct{ mine, voters, want string }{
		{"1.9.0", "1.10.0", "upgrade this host"},
		{"v1.10.0-3-gabcdef0", "v1.9.0", "upgrade the voters"},
		{"1.1.0", "1.0.0 1.1.0", "upgrade the voters"},
		{"143d6b2", "98d06d4", "upgrade the hosts that run the older version"},
	} {
		if got := skewRemedy(tt.mine, strings.Fields(tt.voters)); !strings.HasPrefix(got, tt.want) {
			t.Errorf("%s with voters at %s: got %q, want %q", tt.mine, tt.voters, got, tt.want)
		}
	}
}
