package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/cluster/metrics"
	"fleet/node/command/archive"
	"fleet/node/command/runcmd"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/doorway"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/resource"
	"fleet/node/feature/transfer"
	"fleet/node/feature/webhook"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// This file is the list of parts: what runs on a host for as long as it runs, each
// a package of its own. A package declares, as a narrow interface, what it needs of
// the host (see host.go), and has one line here.

// hostParts run on every host.
func (n *Node) hostParts() []namedPart {
	n.inventory = inventory.New(n, n.cfg.Inventory)
	n.apps = apps.New(n, n.cfg.Socket, n.cfg.Parameters)
	n.assignments = assignments.New(n, n.inventory)
	sessions := doorway.NewPart(n, n.cfg.Sessions)
	n.patches = patch.New(n, n.inventory, n.cfg.Restart)
	parts := []namedPart{
		{"upgrade", n.program},
		{"inventory", n.inventory},
		{"apps", n.apps},
		{"patches", n.patches},
		{"resources", resource.New(n)},
		{"associations", n.assignments},
		{"sessions", sessions},
		{"file copies", transfer.New(n, sessions.Admit)},
	}
	if n.cfg.Metrics != "" {
		parts = append(parts, namedPart{"metrics", metrics.New(n, n.cfg.Metrics)})
	}
	return parts
}

// quorumParts run while this host is of the quorum.
func (h quorumHalf) quorumParts() []namedPart {
	var index inventory.Index = h.facts
	if h.cfg.index != nil {
		index = h.cfg.index
	}
	h.puller = inventory.NewPuller(h, index)
	h.assigner = assignments.NewAssigner(h)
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
		{"ways to hosts", h.ways},
		{"recordings of sessions", h.recordings},
		{"facts", h.facts},
		{"inventories of hosts", h.puller},
		{"patch gate", h.patchGate},
		{"notifier", h.notifier},
		{"triggers", triggers},
	}, h.auditCheckParts(), h.eventParts(), h.findingParts())
}

// part is what every part has; those below are for who needs them. A part is made
// before the host runs: it may ask its host for anything only once Run was called.
type part interface {
	// Run runs until ctx is done. An error stops the host: a part that can go on
	// without what failed logs it, and warns.
	Run(ctx context.Context) error
}

type (
	// leadingPart does something while this host leads the quorum, until ctx is done.
	leadingPart interface{ Lead(ctx context.Context) }

	// warningPart says what is wrong on this host, and what to do about it, in
	// fleet status.
	warningPart interface{ Warnings() []fleet.Warning }

	// fleetWarningPart says what this host of the quorum knows to be wrong with the
	// fleet, to whoever asks for its status.
	fleetWarningPart interface{ FleetWarnings() []fleet.Warning }

	// answeringPart answers rows of rpc.Methods. A part of the
	// quorum is asked only by hosts that are enrolled, and while it runs.
	answeringPart interface{ Answer(s *rpc.Server) }

	// pluginPart runs steps of documents. Only a part of every host can.
	pluginPart interface{ Plugins() runcmd.Plugins }
)

type namedPart struct {
	name string
	part part
}

// partsTime is how long the parts have to end one after the other; then those that
// still run are all told to.
const partsTime = 5 * time.Second

// runParts starts parts in order and ends them backwards: one may need those
// before it until its end.
func runParts(ctx context.Context, parts []namedPart) error {
	all, endAll := context.WithCancelCause(context.WithoutCancel(ctx))
	defer endAll(nil)
	failed := make(chan error, len(parts))
	var ends []func(why error)
	for _, p := range parts {
		running, cancel := context.WithCancelCause(all)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			if err := p.part.Run(running); err != nil && running.Err() == nil {
				failed <- fmt.Errorf("%s: %w", p.name, err)
			}
		}()
		ends = append(ends, func(why error) {
			cancel(why)
			<-ended
		})
	}
	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
	}
	late := time.AfterFunc(partsTime, func() { endAll(context.Cause(ctx)) })
	defer late.Stop()
	for i := len(ends) - 1; i >= 0; i-- {
		ends[i](context.Cause(ctx))
	}
	return err
}

// warningsOf are those of all parts.
func warningsOf(parts []namedPart) []fleet.Warning {
	var ws []fleet.Warning
	for _, p := range parts {
		if p, ok := p.part.(warningPart); ok {
			ws = append(ws, p.Warnings()...)
		}
	}
	return ws
}

// plugins are those that every release has, and those of parts.
func (n *Node) plugins() runcmd.Plugins {
	all := runcmd.StandardPlugins()
	maps.Copy(all, webhook.Plugins())
	for _, p := range n.parts {
		if p, ok := p.part.(pluginPart); ok {
			maps.Copy(all, p.Plugins())
		}
	}
	return all
}
