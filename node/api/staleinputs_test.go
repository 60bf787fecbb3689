package api

import (
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/patching"
	"fleet/node/peer/presence"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/snapshot"
)

func TestFailedVersionHoldsBackASecret(t *testing.T) {
	const secret = "/hush/rotated"
	w := newTeams(t)
	stamp := w.define(definition.Parameter, secret, []byte("old"))
	w.rollOut("web-state", true, fleet.ExecutionUse{Type: definition.Parameter, Name: secret, Version: 1, Stamp: stamp})
	w.hear(web1, presence.Seen{LastSeen: epoch, Associations: true})
	statusFor := func(api *client.Client) fleet.AssociationHost {
		hosts, err := api.AssociationHosts(t.Context(), fleet.DescribeAssociationHostsRequest{Name: "web-state", InstanceId: nodeID(web1)})
		testcheck.NoError(t, err)
		return hosts[0]
	}

	w.define(fleet.AssociationType, "web-state", []byte(onWebHosts))
	w.rollOut("web-state", false)
	if h := statusFor(w.client()); h.Status != fleet.SyncInSync {
		t.Errorf("before the rotation: %+v", h)
	}

	w.define(definition.Parameter, secret, []byte("new"))
	if h := statusFor(w.client()); h.Status != fleet.SyncUnknown || !strings.Contains(h.Reason, secret+" is now version 2") {
		t.Errorf("after the rotation: %+v", h)
	}
	if h := statusFor(w.stateAdmin.client()); h.Status != fleet.SyncUnknown || strings.Contains(h.Reason, secret) {
		t.Errorf("for a role that cannot read the secret: %+v", h)
	}
}

// Patch status, compliance and signed evidence all take their verdicts from patching.Set.
func TestMovedSnapshotLabelEndsCompliance(t *testing.T) {
	w := newTeams(t)
	w.hear(web1, presence.Seen{LastSeen: epoch})
	rows, err := inventoryspec.Rows([]inventoryspec.PatchSummary{{
		Product: "Debian12", BaselineId: "AWS-DebianDefaultPatchBaseline", ScanFormat: "2", OperationEndTime: epoch,
		Snapshot: "dec", SnapshotTime: epoch, SnapshotRequested: "production",
	}}).Pack()
	testcheck.NoError(t, err)

	part := inventoryspec.Part{Type: "AWS:PatchSummary", Digest: fleet.Sum(rows), Size: uint32(len(rows)), Captured: epoch.UnixNano()}
	report := inventory.Report{Fleet: w.cred.Fleet, Node: nodeID(web1), Made: epoch.UnixNano(), Parts: []inventoryspec.Part{part}}
	signed, err := inventory.ParseReport(report.Sign(w.cred.Key))
	testcheck.NoError(t, err)
	testcheck.NoError(t, w.inventoryDB.Take(t.Context(), signed, map[fleet.Digest][]byte{part.Digest: rows}))

	for name, want := range map[string]string{"dec": patching.Compliant, "jan": patching.Unknown} {
		s := &snapshot.Snapshot{Created: epoch.Format(time.RFC3339), MaxAgeDays: 90}
		s.Manifest = fleet.Sum([]byte(name)).String()
		w.define(fleet.SnapshotType, name, snapshot.Encode(s))
		w.define(fleet.SnapshotLabelType, "production", snapshot.Encode(&snapshot.Label{Snapshot: name}))

		hosts := patching.NewSet([]fleet.NodeView{{InstanceId: nodeID(web1)}}, epoch)
		testcheck.NoError(t, hosts.Load(t.Context(), w.client(), patching.MaxAge{}))
		if h := hosts.Hosts[nodeID(web1)]; h.Verdict() != want {
			t.Errorf("with the label on %s: got %s (%s), want %s", name, h.Verdict(), h.Doubt(), want)
		}
	}
}
