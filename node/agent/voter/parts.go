package voter

import (
	"context"
	"slices"

	"fleet/node/agent/part"
	"fleet/node/api/scope"
	"fleet/node/cluster/scheduler"
	"fleet/node/command/archive"
	"fleet/node/command/engine"
	"fleet/node/feature/awswarnings"
	"fleet/node/feature/events"
	"fleet/node/feature/inventory"
	"fleet/node/feature/joindownload"
	"fleet/node/feature/paramexpiry"
	"fleet/node/feature/snapshots"
	"fleet/node/feature/softwarepkg"
	"fleet/node/feature/statemanager"
	"fleet/node/feature/triggers"
	"fleet/node/operator/compliance"
	"fleet/node/peer/rpc"
	"fleet/node/spec/findingspec"
	"fleet/raftfsm/state"
)

// quorumParts returns the parts that run while this host is a quorum member. It also sets
// v.puller, v.assigner, v.scheduler and v.Responder, so it must run before registerRPC.
func (v *Voter) quorumParts() []part.Named {
	var index inventory.Index = v.inventoryDB
	if v.cfg.Index != nil {
		index = v.cfg.Index
	}

	v.puller = inventory.NewPuller(v, index)
	v.inventoryDB.AwaitFetches = v.puller.AwaitAnnounced
	v.assigner = statemanager.NewAssigner(v)
	v.Responder = v.newResponder()
	scheduler, triggers := v.newScheduler()
	v.scheduler = scheduler

	return slices.Concat([]part.Named{
		{Name: "audit trail", Part: v.audit},
		{Name: "crosscheck", Part: v.Checks},
		{Name: "archive", Part: archive.New(v)},
		{Name: "backups", Part: v.Backups},
		{Name: "scheduler", Part: scheduler},
		{Name: "assigner", Part: v.assigner},
		{Name: "run receipts", Part: statemanager.NewReceiptStore(v, v.File("once-runs"))},
		{Name: "copies", Part: v.copies},
		{Name: "join downloads", Part: joindownload.New(v, v.cfg.Program)},
		{Name: "keyring", Part: v.keyring},
		{Name: "gossip keys", Part: v.gossipKeys},
		{Name: "reach", Part: v.reach},
		{Name: "quiet hosts", Part: v.Responder.Excuses},
		{Name: "session routes", Part: v.sessionRoutes},
		{Name: "session recordings", Part: v.recordings},
		{Name: "facts", Part: v.inventoryDB},
		{Name: "host inventories", Part: v.puller},
		{Name: "patch gate", Part: v.patchGate},
		{Name: "stores", Part: v.stores},
		{Name: "package catalog", Part: softwarepkg.Catalog{Read: v.Read, Associations: v.assigner.Catalog}},
		{Name: "advisories", Part: v.advisories},
		{Name: "snapshots", Part: &snapshots.Part{Voter: v}},
		{Name: "notifier", Part: v.notifier},
		{Name: "AWS notes", Part: awswarnings.New(v)},
		{Name: "parameter policies", Part: &paramexpiry.Part{Host: v, Every: v.cfg.View.HeartbeatInterval(), Log: v.Log("parameters")}},
		{Name: "triggers", Part: triggers},
	}, v.auditCheckParts(), v.eventParts(), v.findingParts())
}

func (v *Voter) eventParts() []part.Named {
	watcher := &events.Watcher{
		Store:     v.Store,
		Observe:   v.API.Observe,
		Commit:    v.Notes().SetConditions,
		Stamp:     v.Stamp,
		Heartbeat: v.cfg.View.HeartbeatInterval(),
		Log:       v.Log("events"),
	}
	return []part.Named{{Name: "events", Part: watcher}}
}

// newScheduler returns the scheduler and the triggers, which call each other.
func (v *Voter) newScheduler() (s *scheduler.Scheduler, t *triggers.Triggers) {
	s = scheduler.New(v, func(ctx context.Context, store *state.Store, key rpc.EventKey) (*engine.Triggered, error) {
		return t.Observe(ctx, store, key)
	})
	s.Versions = v.referenceVersions
	s.Platform = v.inventoryDB.Platform
	s.PatchStates = v.patchStates

	t = triggers.New(v, triggers.Config{
		Visible:  scope.TriggerEvents,
		Findings: v.newMonitor().Findings,
		Reports:  v.inventoryDB.Watch,
		Starter:  s.Starter,
		Note:     v.Notes().Add,
	})
	return s, t
}

func (v *Voter) findingParts() []part.Named {
	return []part.Named{{Name: "findings", Part: v.newMonitor()}}
}

func (v *Voter) newMonitor() *compliance.Monitor {
	return &compliance.Monitor{
		API:     v.API.ComplianceReader(),
		Reports: v.inventoryDB,
		Store:   func() compliance.Store { return v.Store() },
		View:    func() compliance.View { return v.Store().Snapshot().View },
		Commit:  v.Notes().SetConditions,
		Now:     v.Stamp,
		Log:     v.Log("findings"),
		Settle:  v.LostAfter(),
	}
}

// Compliance returns the last evaluation of compliance, on the leader.
func (v *Voter) Compliance() *findingspec.Evaluation {
	for _, p := range v.Parts {
		if monitor, ok := p.Part.(*compliance.Monitor); ok {
			return monitor.Last()
		}
	}
	return nil
}
