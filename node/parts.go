package node

import (
	"context"
	"maps"
	"slices"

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
func (h *hostServices) hostParts() []namedPart {
	h.inventory = inventory.New(h, h.cfg.Inventory)
	h.inventory.KeepStateIn(h.File(inventory.ReplacedFile))
	h.apps = apps.New(h, h.cfg.Socket, h.cfg.Parameters)
	h.assignments = assignments.New(h, h.inventory)
	sessions := rendezvous.NewPart(h, h.cfg.Sessions)
	h.files = filestore.New(h)
	h.patches = patch.New(h, h.inventory, h.files, h.cfg.Restart, h.cfg.PatchRoot)
	values := files.Values{Record: h.assignments.OwnRecord, Table: h.inventory.Table, Parameter: h.apps.Parameter}

	parts := []namedPart{
		{"upgrade", h.program},
		{"inventory", h.inventory},
		{"apps", h.apps},
		{"stored files", h.files},
		{"patches", h.patches},
		{"hardening", hardening.New(h, h.inventory, h.files)},
		{"software packages", installer.New(h, h.inventory, h.files)},
		{"resources", resource.New(h).WithValues(values).WithSnapshots(h.patches)},
		{"associations", h.assignments},
		{"sessions", sessions},
		{"file copies", transfer.New(h, sessions.Admit)},
	}
	if h.cfg.Metrics != "" {
		parts = append(parts, namedPart{"metrics", metrics.New(h, h.cfg.Metrics)})
	}

	// This comes last, because the parts add collectors of their own.
	if h.cfg.InventoryTypes != nil {
		h.inventory.Keep(h.cfg.InventoryTypes...)
	}
	return parts
}

// quorumParts returns the parts that run while this host is a quorum member.
func (h quorumHalf) quorumParts() []namedPart {
	var index inventory.Index = h.facts
	if h.cfg.index != nil {
		index = h.cfg.index
	}

	h.puller = inventory.NewPuller(h, index)
	h.assigner = assignments.NewAssigner(h)
	h.excuses = h.newExcuses()
	scheduler, triggers := h.newScheduler()

	return slices.Concat([]namedPart{
		{"audit trail", h.audit},
		{"crosscheck", h.checks},
		{"archive", archive.New(h)},
		{"backups", h.backups},
		{"scheduler", scheduler},
		{"assigner", h.assigner},
		{"run receipts", assignments.NewReceiptStore(h, h.File("once-runs"))},
		{"copies", h.copies},
		{"keyring", h.keyring},
		{"gossip keys", h.gossipKeys},
		{"reach", h.reach},
		{"quiet hosts", h.excuses},
		{"session routes", h.sessionRoutes},
		{"session recordings", h.recordings},
		{"facts", h.facts},
		{"host inventories", h.puller},
		{"patch gate", h.patchGate},
		{"stores", h.stores},
		{"package catalog", installer.Catalog{Read: h.Read}},
		{"advisories", h.advisories},
		{"snapshots", &snapshots.Part{Voter: h, Every: 2 * h.heartbeatInterval()}},
		{"notifier", h.notifier},
		{"AWS notes", awsnotes.New(h)},
		{"triggers", triggers},
	}, h.auditCheckParts(), h.eventParts(), h.findingParts())
}

// plugins returns the built-in plugins and those provided by parts.
func (h *hostServices) plugins() runcmd.Plugins {
	all := runcmd.StandardPlugins()
	maps.Copy(all, webhook.Plugins())
	for _, p := range h.parts {
		if p, ok := p.part.(pluginPart); ok {
			maps.Copy(all, p.Plugins())
		}
	}
	return all
}

func (h quorumHalf) eventParts() []namedPart {
	watcher := &events.Watcher{
		Store:     h.Store,
		Observe:   h.api.Observe,
		Commit:    h.Notes().SetConditions,
		Stamp:     h.Stamp,
		Heartbeat: h.heartbeatInterval(),
		Log:       h.Log("events"),
	}
	return []namedPart{{"events", watcher}}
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
