package node

import (
	"maps"

	"fleet/node/agent/part"
	"fleet/node/cluster/metrics"
	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/feature/filestore"
	"fleet/node/feature/hardening"
	"fleet/node/feature/inventory"
	"fleet/node/feature/paramendpoint"
	"fleet/node/feature/patch"
	"fleet/node/feature/personalaccounts"
	"fleet/node/feature/playbook"
	"fleet/node/feature/reboot"
	"fleet/node/feature/resource"
	"fleet/node/feature/resource/files"
	"fleet/node/feature/sessionbroker"
	"fleet/node/feature/softwarepkg"
	"fleet/node/feature/statemanager"
	"fleet/node/feature/transfer"
	"fleet/node/feature/webhook"
)

// This file lists the parts: the long-running components of a host, each in its own package. A
// package declares what it needs from the host as a narrow interface (see host.go), and
// has one line here.

var _ resource.Member = (*Node)(nil)

// hostParts returns the parts that run on every host.
func (n *Node) hostParts() []part.Named {
	n.inventory = inventory.New(n, n.cfg.Inventory)
	n.inventory.KeepStateIn(n.File(inventory.ReplacedFile))
	n.paramEndpoint = paramendpoint.New(n, n.cfg.Socket, n.cfg.Parameters)
	n.drains = drain.New(n)
	n.associations = statemanager.New(n, n.inventory, n.drains)
	if n.cfg.Restart { // the agent owns its machine
		n.associations.WatchServices()
	}
	n.paramEndpoint.OnCommandRead = n.associations.NoteRead
	sessions := sessionbroker.NewPart(n, n.cfg.Sessions)
	n.accounts = personalaccounts.New(n)
	if n.cfg.Outlive {
		n.accounts.GuardIn(n.cfg.Cgroups, n.Fleet())
	}
	n.files = filestore.New(n)
	n.files.NameOf = n.fleetView.DisplayName
	n.patches = patch.New(n, n.inventory, n.files, n.drains, n.cfg.Restart, n.cfg.PatchRoot)
	n.patches.Pins = n.associations.Pins
	values := files.Values{
		Record:    n.associations.RecordFor,
		Groups:    n.associations.HostGroups,
		Table:     n.inventory.Table,
		Parameter: n.paramEndpoint.Parameter,
		NoteRead:  n.associations.NoteRead,
	}

	parts := []part.Named{
		{Name: "upgrade", Part: n.upgrades},
		{Name: "inventory", Part: n.inventory},
		{Name: "apps", Part: n.paramEndpoint},
		{Name: "stored files", Part: n.files},
		{Name: "holds", Part: n.drains},
		{Name: "patches", Part: n.patches},
		{Name: "hardening", Part: hardening.New(n, n.inventory, n.files)},
		{Name: "software packages", Part: softwarepkg.New(n, n.inventory, n.files)},
		{Name: "resources", Part: resource.New(n).WithValues(values).WithSnapshots(n.patches)},
		{Name: "associations", Part: n.associations},
		{Name: "personal accounts", Part: n.accounts},
		{Name: "sessions", Part: sessions},
		{Name: "file copies", Part: transfer.New(n, sessions.Admit)},
	}
	if n.cfg.Metrics != "" {
		parts = append(parts, part.Named{Name: "metrics", Part: metrics.New(n, n.cfg.Metrics)})
	}

	// This comes last, because the parts add collectors of their own.
	if n.cfg.InventoryTypes != nil {
		n.inventory.Keep(n.cfg.InventoryTypes...)
	}
	return parts
}

// plugins returns the built-in plugins and those provided by parts.
func (n *Node) plugins() runcmd.Plugins {
	all := runcmd.StandardPlugins()
	playbook.Extend(all, playbook.Host{ID: n.ID(), Record: n.associations.RecordFor})
	if n.cfg.Restart && n.cfg.Starter == nil { // a simulated host has no systemd of its own
		reboot.Extend(all)
	}
	maps.Copy(all, webhook.Plugins())
	for _, p := range n.parts {
		if p, ok := p.Part.(part.PluginProvider); ok {
			maps.Copy(all, p.Plugins())
		}
	}
	return all
}
