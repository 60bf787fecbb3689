package scope

import (
	"testing"

	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

const webHost, dbHost fleet.NodeID = "mi-00000000000000001", "mi-00000000000000002"

var keyOfWes = fleet.PublicKey{1}

// scopeOfWes returns the scope of an operator with one rule on hosts with role=web, in a fleet that
// has one such host, one other host and the given commands.
func scopeOfWes(rule fleet.AccessRule, commands ...*fleet.Command) *Scope {
	store := state.New()
	txn := store.Write()
	txn.PutNode(&fleet.Node{ID: webHost, Name: "web1", Labels: map[string]string{"role": "web"}})
	txn.PutNode(&fleet.Node{ID: dbHost, Name: "db1", Labels: map[string]string{"role": "db"}})
	for _, c := range commands {
		txn.PutCommand(c)
	}
	txn.Commit()

	rule.Labels = map[string]string{"role": "web"}
	role := fleet.HeldRole{Name: "web", Rules: []fleet.AccessRule{rule}}
	return New(store, &fleet.Operator{Name: "wes", Keys: []fleet.PublicKey{keyOfWes}, Held: []fleet.HeldRole{role}})
}

var sendsCommands = fleet.AccessRule{Operations: []string{policy.SendCommand}}

// A lease belongs to a key, not to a name that someone else can have too.
func TestLeasesOfANamesakeAreHidden(t *testing.T) {
	otherKey := fleet.PublicKey{2}
	leaseKey := fleet.PublicKey{3}

	tests := []struct {
		name  string
		lease state.Lease
		want  bool
	}{
		{"issued by wes", state.Lease{Name: "ci", Key: leaseKey, Parent: "wes", ParentKey: keyOfWes.ID()}, true},
		{"issued by an earlier wes", state.Lease{Name: "ci", Key: leaseKey, Parent: "wes", ParentKey: otherKey.ID()}, false},
		{"only named wes", state.Lease{Name: "wes", Key: leaseKey, Parent: "ada", ParentKey: otherKey.ID()}, false},
	}
	for _, tt := range tests {
		if got := scopeOfWes(sendsCommands).SeesLease(&tt.lease); got != tt.want {
			t.Errorf("a lease %s: wes sees it is %t, want %t", tt.name, got, tt.want)
		}
	}
}

// Another operator has patched a host. Wes hears of the run only if that host is one of his, and never
// gets its counts, which can include other hosts.
func TestPatchReportOfAnotherOperator(t *testing.T) {
	for target, wantVisible := range map[fleet.NodeID]bool{webHost: true, dbHost: false} {
		install := &fleet.Command{
			ID: "00000000-0000-4000-8000-000000000001", Operator: "ada", Targets: []fleet.NodeID{target},
			DocumentName: definition.PatchDocument,
			Parameters:   wire.MustMarshal(wire.StringMap{"Operation": {fleet.PatchInstall}}),
		}
		report := &fleet.AuditRecord{Activity: fleet.Activity{Target: string(install.ID), Detail: map[string]string{"Failed": "7"}}}

		visible := scopeOfWes(sendsCommands, install).redact(events.AboutPatchRun, report)

		if visible != wantVisible || len(report.Detail) > 0 {
			t.Errorf("a run on %s: visible is %t with %v, want %t without details", target, visible, report.Detail, wantVisible)
		}
	}
}

// The inventory still names a command that has been deleted. It is readable where a patch run would be.
func TestDeletedCommandInInventory(t *testing.T) {
	s := scopeOfWes(sendsCommands)

	for host, want := range map[fleet.NodeID]bool{webHost: true, dbHost: false} {
		if got := s.seesCommandInInventory(host, "00000000-0000-4000-8000-000000000001"); got != want {
			t.Errorf("on %s: wes sees it is %t, want %t", host, got, want)
		}
	}
}

// Tunnels and file copies need a relay as a shell does, but only to the hosts of their rule.
func TestWhoGetsARelay(t *testing.T) {
	sends := func(document string) fleet.AccessRule {
		return fleet.AccessRule{Operations: []string{policy.SendCommand}, Documents: []fleet.DocumentRule{{Name: document}}}
	}
	tunnels := fleet.AccessRule{Operations: []string{policy.StartSession}, Tunnels: []string{"db:5432"}}

	tests := []struct {
		name    string
		rule    fleet.AccessRule
		host    fleet.NodeID
		allowed bool
	}{
		{"a tunnel", tunnels, webHost, true},
		{"a tunnel on another host", tunnels, dbHost, false},
		{"a copy", sends("Fleet-Copy"), webHost, true},
		{"a copy to another host", sends("Fleet-Copy"), dbHost, false},
		{"another document", sends("restart"), webHost, false},
	}
	for _, tt := range tests {
		err := scopeOfWes(tt.rule).CheckRelay(tt.host)

		if (err == nil) != tt.allowed {
			t.Errorf("%s: got %v, want allowed to be %t", tt.name, err, tt.allowed)
		}
	}
}
