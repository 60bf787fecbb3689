package api

import (
	"strings"
	"testing"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/raftfsm/state"
)

// wantOnWeb1 checks the status of an association on web1, and a part of its reason.
func (w *teams) wantOnWeb1(name string, status fleet.SyncStatus, reason string) {
	w.t.Helper()
	hosts, err := w.client().AssociationHosts(w.t.Context(), fleet.DescribeAssociationHostsRequest{Name: name, InstanceId: nodeID(web1)})
	testcheck.NoError(w.t, err)

	if len(hosts) != 1 || hosts[0].Status != status || !strings.Contains(hosts[0].Reason, reason) {
		w.t.Errorf("%s: got %+v, want web1 to be %s with %q", name, hosts, status, reason)
	}
}

// A host has reported that it is in sync. That stops counting when all automation is paused, because
// nothing checks the host any more.
func TestPausedFleetIsNotInSync(t *testing.T) {
	w := newTeams(t)
	w.hear(web1, presence.Seen{LastSeen: epoch, Associations: true})
	w.wantOnWeb1("web-state", fleet.SyncInSync, "")

	w.write(func(txn *state.Txn) {
		txn.PutCondition(&state.Condition{Key: state.AutomationCondition, Value: state.AutomationPaused, Since: epoch.UnixNano()})
	})

	w.wantOnWeb1("web-state", fleet.SyncUnknown, engine.ErrPaused.Error())
}

// A new association has no active version. Its hosts say whether to wait or to repair something.
func TestWhyNoVersionIsActive(t *testing.T) {
	w := newTeams(t)

	w.define(fleet.AssociationType, "new", []byte(onWebHosts))
	w.wantOnWeb1("new", fleet.SyncUnknown, "the rollout has not started")

	const passed = false
	w.rollOut("new", passed)
	w.wantOnWeb1("new", fleet.SyncUnknown, "the last rollout did not pass")
}
