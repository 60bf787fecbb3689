package node

import (
	"context"
	"maps"
	"slices"

	"fleet/node/agent/part"
	"fleet/node/api/scope"
	"fleet/node/cluster/metrics"
	"fleet/node/cluster/scheduler"
	"fleet/node/command/archive"
	"fleet/node/command/derive"
	"fleet/node/command/runcmd"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/awsnotes"
	"fleet/node/feature/events"
	"fleet/node/feature/filestore"
	"fleet/node/feature/hardening"
	"fleet/node/feature/installer"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/rendezvous"
	"fleet/node/feature/resource"
	"fleet/node/feature/resource/files"
	"fleet/node/feature/snapshots"
	"fleet/node/feature/transfer"
	"fleet/node/feature/triggers"
	"fleet/node/feature/webhook"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// This file lists the parts: the long-running components of a host, each in its own package. A
// package declares what it needs from the host as a narrow interface (see services.go), and
// has one line here.

var _ resource.Member = (*hostServices)(nil)

// hostParts returns the parts that run on every host.
func (h *hostServices) hostParts() []part.Named {
	h.inventory = inventory.New(h, h.cfg.Inventory)
	h.inventory.KeepStateIn(h.File(inventory.ReplacedFile))
	h.apps = apps.New(h, h.cfg.Socket, h.cfg.Parameters)
	h.assignments = assignments.New(h, h.inventory)
	sessions := rendezvous.NewPart(h, h.cfg.Sessions)
	h.files = filestore.New(h)
	h.patches = patch.New(h, h.inventory, h.files, h.cfg.Restart, h.cfg.PatchRoot)
	values := files.Values{Record: h.assignments.OwnRecord, Table: h.inventory.Table, Parameter: h.apps.Parameter}

	parts := []part.Named{
		{Name: "upgrade", Part: h.program},
		{Name: "inventory", Part: h.inventory},
		{Name: "apps", Part: h.apps},
		{Name: "stored files", Part: h.files},
		{Name: "patches", Part: h.patches},
		{Name: "hardening", Part: hardening.New(h, h.inventory, h.files)},
		{Name: "software packages", Part: installer.New(h, h.inventory, h.files)},
		{Name: "resources", Part: resource.New(h).WithValues(values).WithSnapshots(h.patches)},
		{Name: "associations", Part: h.assignments},
		{Name: "sessions", Part: sessions},
		{Name: "file copies", Part: transfer.New(h, sessions.Admit)},
	}
	if h.cfg.Metrics != "" {
		parts = append(parts, part.Named{Name: "metrics", Part: metrics.New(h, h.cfg.Metrics)})
	}

	// This comes last, because the parts add collectors of their own.
	if h.cfg.InventoryTypes != nil {
		h.inventory.Keep(h.cfg.InventoryTypes...)
	}
	return parts
}

// quorumParts returns the parts that run while this host is a quorum member.
func (h quorumHalf) quorumParts() []part.Named {
	var index inventory.Index = h.facts
	if h.cfg.index != nil {
		index = h.cfg.index
	}

	h.puller = inventory.NewPuller(h, index)
	h.assigner = assignments.NewAssigner(h)
	h.responder = h.newResponder()
	scheduler, triggers := h.newScheduler()

	return slices.Concat([]part.Named{
		{Name: "audit trail", Part: h.audit},
		{Name: "crosscheck", Part: h.checks},
		{Name: "archive", Part: archive.New(h)},
		{Name: "backups", Part: h.backups},
		{Name: "scheduler", Part: scheduler},
		{Name: "assigner", Part: h.assigner},
		{Name: "run receipts", Part: assignments.NewReceiptStore(h, h.File("once-runs"))},
		{Name: "copies", Part: h.copies},
		{Name: "keyring", Part: h.keyring},
		{Name: "gossip keys", Part: h.gossipKeys},
		{Name: "reach", Part: h.reach},
		{Name: "quiet hosts", Part: h.responder.Excuses},
		{Name: "session routes", Part: h.sessionRoutes},
		{Name: "session recordings", Part: h.recordings},
		{Name: "facts", Part: h.facts},
		{Name: "host inventories", Part: h.puller},
		{Name: "patch gate", Part: h.patchGate},
		{Name: "stores", Part: h.stores},
		{Name: "package catalog", Part: installer.Catalog{Read: h.Read}},
		{Name: "advisories", Part: h.advisories},
		{Name: "snapshots", Part: &snapshots.Part{Voter: h, Every: 2 * h.fleetView.HeartbeatInterval()}},
		{Name: "notifier", Part: h.notifier},
		{Name: "AWS notes", Part: awsnotes.New(h)},
		{Name: "triggers", Part: triggers},
	}, h.auditCheckParts(), h.eventParts(), h.findingParts())
}

// plugins returns the built-in plugins and those provided by parts.
func (h *hostServices) plugins() runcmd.Plugins {
	all := runcmd.StandardPlugins()
	maps.Copy(all, webhook.Plugins())
	for _, p := range h.parts {
		if p, ok := p.Part.(part.PluginProvider); ok {
			maps.Copy(all, p.Plugins())
		}
	}
	return all
}

func (h quorumHalf) eventParts() []part.Named {
	watcher := &events.Watcher{
		Store:     h.Store,
		Observe:   h.api.Observe,
		Commit:    h.Notes().SetConditions,
		Stamp:     h.Stamp,
		Heartbeat: h.fleetView.HeartbeatInterval(),
		Log:       h.Log("events"),
	}
	return []part.Named{{Name: "events", Part: watcher}}
}

// newScheduler returns the scheduler and the triggers, which call each other.
func (h quorumHalf) newScheduler() (s *scheduler.Scheduler, t *triggers.Triggers) {
	s = scheduler.New(h, func(ctx context.Context, store *state.Store, key rpc.EventKey) (*derive.Triggered, error) {
		return t.Observe(ctx, store, key)
	})
	s.Versions = h.referenceVersions
	s.Platform = h.facts.Platform

	t = triggers.New(h, triggers.Config{
		Visible:  scope.VisibleEvents,
		Findings: h.newMonitor().Findings,
		Reports:  h.facts.Watch,
		Starter:  s.Starter,
		Note:     h.Notes().Add,
	})
	return s, t
}
