package review

// Windows, associations and runbooks run with their owner's permissions. Others reach those hosts
// by starting them, or by editing them or something that they use without a pin.

import (
	"cmp"
	"fmt"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (a *Access) addStoredWork(holders []*holder) {
	windows := a.view.Definitions(fleet.WindowType, "", "", 0)
	associations := a.view.Definitions(fleet.AssociationType, "", "", 0)
	for _, d := range slices.Concat(windows, associations) {
		if !d.Newest().Removed {
			a.addWork(holders, d, d.Newest())
		}
	}
	for name, version := range engine.OwnedRunbooks(a.view) {
		a.addWork(holders, a.view.Definition(fleet.RunbookType, name), version)
	}
}

// addWork adds a way for each holder who can start or influence one version of stored work.
func (a *Access) addWork(holders []*holder, d *fleet.Definition, version *fleet.DefinitionVersion) {
	owner, err := a.view.ActiveOwner(version, a.in.Stamp)
	if err != nil {
		return
	}

	noun := state.DefinitionNoun(d.Type)
	work := fmt.Sprintf("%s %s, which runs as %s", noun, d.Name, owner.Name)
	exposures := engine.Exposures(a.view, d, version, a.in)
	add := func(h *holder, e *engine.Exposure, allows, how string) {
		row := h.row
		row.Via = noun
		row.Allows = allows
		row.How = join(how, row.How)
		if e.Account != "" && allows != fleet.AllowsAnything {
			row.Accounts = []string{e.Account}
		}
		reaches := func(n *fleet.Node) bool { return e.Reach(n) == engine.Covered }
		a.ways = append(a.ways, way{row: row, holder: h, indirect: true, reaches: reaches})
	}

	paused := a.view.Paused(d.Type, d.Name)
	if paused {
		work += " (paused)"
	}
	if d.Type == fleet.RunbookType && a.hasTriggers(version) {
		events := &holder{row: fleet.HostAccess{Who: "(trigger)", Kind: fleet.WhoEvent}}
		for i := range exposures {
			add(events, &exposures[i], noun+" "+d.Name, "an event can start "+work)
		}
	}

	for _, h := range holders {
		starts := a.startsAsOwner(h, d, version)
		defines := h.may.Allows(policy.Request{Operation: entry.DefineOperation + d.Type, Name: d.Name})
		edits := defines && a.keepsOwner(h, owner)

		for i := range exposures {
			switch e := &exposures[i]; {
			case edits:
				add(h, e, noun+" "+d.Name, "can edit "+work)
			case starts:
				add(h, e, noun+" "+d.Name, "can start "+work)
			case defines && paused:
				add(h, e, noun+" "+d.Name, "can resume "+work)
			}

			// The work uses these definitions without a pin, so editing one changes what it does.
			for _, used := range exposures[i].Follows {
				if h.may.Allows(policy.Request{Operation: entry.DefineOperation + used.Type, Name: used.Name, Partial: true}) {
					what := state.DefinitionNoun(used.Type) + " " + cmp.Or(used.Name, "(any)")
					add(h, &exposures[i], editAllows(used.Type, what), "can edit "+what+", used by "+work)
				}
			}
		}
	}
}

// startsAsOwner reports whether a holder can start the work with its owner's permissions.
func (a *Access) startsAsOwner(h *holder, d *fleet.Definition, version *fleet.DefinitionVersion) bool {
	start := &entry.SignalV1{Type: d.Type, Name: d.Name, Version: version.N}
	if raftfsm.MayStart(a.view, h.Operator, start) != nil {
		return false
	}
	return d.Type != fleet.RunbookType || raftfsm.Delegates(a.view, d.Name, version.N)
}

func (a *Access) hasTriggers(version *fleet.DefinitionVersion) bool {
	book, err := engine.Runbook(a.view, version)
	return err == nil && len(book.Triggers) > 0
}

// keepsOwner reports whether a holder can store a version that runs as owner. Anyone else who edits
// the work becomes its owner, and so gains nothing.
func (a *Access) keepsOwner(h *holder, owner *fleet.Operator) bool {
	_, err := raftfsm.CheckOwner(a.view, h.Operator, string(owner.Name), a.in.Stamp)
	return err == nil || h.Name == owner.Name
}

func editAllows(typ, what string) string {
	if typ == entry.DocumentType || typ == fleet.RunbookType {
		return fleet.AllowsAnything
	}
	return "choice of " + what
}
