package node

import (
	"maps"

	"fleet/node/agent/part"
	"fleet/node/cluster/metrics"
	"fleet/node/command/runcmd"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/filestore"
	"fleet/node/feature/hardening"
	"fleet/node/feature/installer"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/rendezvous"
	"fleet/node/feature/resource"
	"fleet/node/feature/resource/files"
	"fleet/node/feature/transfer"
	"fleet/node/feature/webhook"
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
