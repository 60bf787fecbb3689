package review

// Windows, associations and runbooks are stored work, which runs with its owner's permissions.
// Someone without access to a host can therefore still affect it: by starting such work, by editing
// it, or by editing a document or other definition that it uses without pinning a version. This file
// adds these indirect ways to an access review.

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
	windows := a.view.DefinitionsOfType(fleet.WindowType)
	associations := a.view.DefinitionsOfType(fleet.AssociationType)
	for _, d := range slices.Concat(windows, associations) {
		if !d.Newest().Removed {
			a.addWork(holders, d, d.Newest())
		}
	}
	for name, version := range engine.OwnedRunbooks(a.view) {
		a.addWork(holders, a.view.Definition(fleet.RunbookType, name), version)
	}
}

// storedWork is one version of a window, association or runbook.
type storedWork struct {
	noun        string // such as "runbook"
	title       string // such as "runbook deploy"
	description string // such as "runbook deploy, which runs as ci"
}

// addWork adds a way for each holder who can start or influence one version of stored work.
func (a *Access) addWork(holders []*holder, d *fleet.Definition, version *fleet.DefinitionVersion) {
	owner, err := a.view.ActiveOwner(version, a.in.Stamp)
	if err != nil {
		return // without an active owner, the work cannot run
	}

	work := storedWork{noun: state.DefinitionNoun(d.Type)}
	work.title = work.noun + " " + d.Name
	work.description = fmt.Sprintf("%s, which runs as %s", work.title, owner.Name)
	paused := a.view.Paused(d.Type, d.Name)
	if paused {
		work.description += " (paused)"
	}

	// Each command that the work sends can reach different hosts, so each is a separate way.
	commands := engine.Exposures(a.view, d, version, a.in)
	if d.Type == fleet.RunbookType && a.hasTriggers(version) {
		events := &holder{row: fleet.HostAccess{Who: "(trigger)", Kind: fleet.WhoEvent}}
		for _, command := range commands {
			a.ways = append(a.ways, work.newWay(events, command, work.title, "an event can start "))
		}
	}

	for _, h := range holders {
		mayDefine := h.may.Allows(policy.Request{Operation: entry.DefineOperation + d.Type, Name: d.Name})
		ability := "" // the most that the holder can do to the work itself
		switch {
		case mayDefine && a.keepsOwner(h, owner):
			ability = "can edit "
		case a.startsAsOwner(h, d, version):
			ability = "can start "
		case mayDefine && paused:
			ability = "can resume "
		}

		for _, command := range commands {
			if ability != "" {
				a.ways = append(a.ways, work.newWay(h, command, work.title, ability))
			}
			a.ways = append(a.ways, work.waysThroughDefinitions(h, command)...)
		}
	}
}

// waysThroughDefinitions returns a way for each unpinned definition that a command uses and that
// the holder can edit.
func (w storedWork) waysThroughDefinitions(h *holder, command engine.Exposure) (ways []way) {
	for _, used := range command.Follows {
		edit := policy.Request{Operation: entry.DefineOperation + used.Type, Name: used.Name, Partial: true}
		if h.may.Allows(edit) {
			what := state.DefinitionNoun(used.Type) + " " + cmp.Or(used.Name, "(any)")
			ways = append(ways, w.newWay(h, command, describeEditAccess(used.Type, what), "can edit "+what+", used by "))
		}
	}
	return ways
}

// newWay returns a holder's way to the hosts of one command. allows is what they can run there.
// ability, such as "can start ", precedes the work's description in the explanation.
func (w storedWork) newWay(h *holder, command engine.Exposure, allows, ability string) way {
	row := h.row
	row.Via = w.noun
	row.Allows = allows
	row.How = join(ability+w.description, row.How)
	if command.Account != "" && allows != fleet.AllowsAnything {
		row.Accounts = []string{command.Account}
	}

	reaches := func(target host) bool { return command.Reach(target.Node) == engine.Covered }
	return way{row: row, holder: h, indirect: true, reaches: reaches}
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

// describeEditAccess describes what the editor of a definition gains. Documents and runbooks contain code.
func describeEditAccess(typ, what string) string {
	if typ == entry.DocumentType || typ == fleet.RunbookType {
		return fleet.AllowsAnything
	}
	return "choice of " + what
}
