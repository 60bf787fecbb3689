package coverage

// This file previews a change to the fleet, such as removing a role. A Survey lists the standing work:
// everything that acts or grants access unattended, such as maintenance windows and leases. Compare
// takes the surveys before and after the change, and describes what would be lost:
//
//	this change takes web1 out of window nightly: no longer among its targets
//
// Work runs with the permissions of its owner. It covers a host only if its targets match the host
// and the owner's roles include it. Work can have several parts, each with its own targets.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

// workID tells apart the logins of one person, and leases that had the same name.
type workID struct {
	typ, name string
	key       fleet.PublicKey
}

func (w *Work) id() workID {
	id := workID{typ: w.Type.Name, name: w.Name}
	if w.Lease != nil {
		id.key = w.Lease.Key
	}
	return id
}

// Compare calls found for each way in which work does less after a change than before it.
// It fails only if ctx ends.
func Compare(ctx context.Context, before, after *Survey, sees Sees, found func(*Work, fleet.Consequence)) error {
	remaining := map[workID]*Work{}
	for _, w := range after.Work {
		remaining[w.id()] = w
	}

	for _, old := range before.Work {
		if err := ctx.Err(); err != nil {
			return err
		}
		c := comparison{before: before, after: after, old: old, changed: remaining[old.id()], sees: sees, found: found}
		c.compare()
		if c.changed != nil {
			delete(remaining, old.id())
		}
	}

	// What remains did not exist before the change, so all its warnings are consequences.
	for _, w := range after.Work {
		if err := ctx.Err(); err != nil {
			return err
		}
		isNewDefinition := remaining[w.id()] != nil && w.Owner != "" && w.Lease == nil
		if isNewDefinition {
			reportNewDefinition(w, after.Warnings(w, sees), found)
		}
	}
	return nil
}

// reportNewDefinition passes the warnings of new work to found.
func reportNewDefinition(w *Work, warnings []fleet.Warning, found func(*Work, fleet.Consequence)) {
	for _, one := range warnings {
		// The request that stores the definition reports these two warnings itself.
		noHosts := one.Code == warning.NoHosts.Code
		ungranted := one.Code == warning.SecretNotGranted.Code && w.Type.Name == fleet.AssociationType
		if !noHosts && !ungranted {
			found(w, warningConsequence(w, one))
		}
	}
}

func warningConsequence(w *Work, one fleet.Warning) fleet.Consequence {
	return fleet.Consequence{Type: w.Noun, Name: w.Name, Effect: fleet.EffectWarns, Message: one.Message, Remedy: one.Remedy}
}

// comparison is one piece of work before and after a change.
type comparison struct {
	before, after *Survey
	old, changed  *Work // changed is nil if it is no longer standing work
	sees          Sees
	found         func(*Work, fleet.Consequence)
}

// noRemedy is the remedy of a consequence that has no advice on how to avoid it.
const noRemedy = ""

// report passes a consequence to c.found. The first operand of format is the work's noun and
// name, such as "window nightly", and args follow it.
func (c *comparison) report(effect, remedy, format string, args ...any) {
	if remedy != "" {
		remedy = "to keep it working, " + remedy
	}
	operands := append([]any{c.old.Noun + " " + c.old.Name}, args...)
	c.found(c.old, fleet.Consequence{
		Type:    c.old.Noun,
		Name:    c.old.Name,
		Effect:  effect,
		Message: "this change " + fmt.Sprintf(format, operands...),
		Remedy:  remedy,
	})
}

func (c *comparison) compare() {
	switch old, w := c.old, c.changed; {
	case w == nil:
		c.reportNoLongerStanding()
	case w.Stopped == old.Stopped && w.Stopped != "":
		// It was already stopped for the same reason.
	case w.Stopped == paused:
		c.report(fleet.EffectPauses, noRemedy, "pauses %s")
	case w.Stopped != "" && old.Stopped == "":
		remedy := w.remedy
		if w.missing {
			remedy = noRemedy // something that it uses is gone, so another owner would not help
		}
		c.report(fleet.EffectStops, remedy, "stops %s: %s", w.Stopped)
	default:
		c.compareRunning()
	}
}

// reportNoLongerStanding reports work that the second survey does not list.
func (c *comparison) reportNoLongerStanding() {
	old := c.old
	if old.Type.Name == Operator {
		return // a survey lists an operator only to warn about expiry
	}

	stillDefined := c.after.store.Newest(old.Type.Name, old.Name) != nil
	if !stillDefined {
		c.report(fleet.EffectRemoves, noRemedy, "removes %s")
	} else if old.Type.Name == fleet.RunbookType {
		c.report(fleet.EffectStops, noRemedy, "makes %s run only on request, with the permissions of whoever starts it")
	}
}

// compareRunning reports what work loses if the change neither stops nor pauses it, and then the
// status warnings that it gains.
func (c *comparison) compareRunning() {
	old, w := c.old, c.changed
	c.comparePermissions()
	c.comparePackages()
	c.compareLists()

	// patching is the version of an association while it installs patches, and otherwise 0.
	editedWhilePatching := old.patching != 0 && w.patching > old.patching
	if editedWhilePatching {
		c.report(fleet.EffectWarns, noRemedy, "stops the current run of %s: hosts that have not started are not patched in it")
	}
	c.compareEdits()

	// Collect the codes of the warnings that would only repeat a consequence, or the change itself.
	redundant := []string{warning.Expiring.Code}
	lostToRoles := c.compareHosts()
	leavesOutSameHosts := maps.EqualFunc(old.leftOut, w.leftOut, sameHosts)
	if lostToRoles || leavesOutSameHosts {
		redundant = append(redundant, warning.HostsDropped.Code, warning.HostsLeftOut.Code)
	}

	expiresEarlier := w.Until != 0 && (old.Until == 0 || w.Until < old.Until)
	if expiresEarlier && w.Owner != "" && old.Stopped == "" {
		redundant = append(redundant, warning.OwnerExpiring.Code)
		c.report(fleet.EffectEnds, w.remedy, "stops %s at %s", timeText(w.Until))
	}
	if added := without(w.Frozen, old.Frozen); len(added) > 0 {
		c.report(fleet.EffectSkips, noRemedy, "makes %s skip its runs %s", fleet.FewOf(added))
	}

	c.reportNewWarnings(redundant)
}

// reportNewWarnings reports the status warnings that the work has only after the change.
func (c *comparison) reportNewWarnings(exceptCodes []string) {
	known := c.before.Warnings(c.old, c.sees)
	for _, one := range c.after.Warnings(c.changed, c.sees) {
		if !slices.Contains(known, one) && !slices.Contains(exceptCodes, one.Code) {
			c.found(c.changed, warningConsequence(c.changed, one))
		}
	}
}

// compareEdits reports what an edit of the work itself switches off.
func (c *comparison) compareEdits() {
	old, w := c.old, c.changed
	if gone := without(old.elements, w.elements); len(gone) > 0 && w.Stopped == "" {
		c.report(fleet.EffectNarrows, noRemedy, "removes or replaces part of %s: %s", fleet.FewOf(gone))
	}

	// A window's start and end dates begin with the year, so they compare as text. "" means none.
	endsEarlier := w.end != "" && (old.end == "" || w.end < old.end)
	if endsEarlier {
		c.report(fleet.EffectEnds, noRemedy, "stops %s after %s", w.end)
	}

	startsLater := w.start > old.start
	nextRunIsMuchLater := !old.next.IsZero() && w.next.Sub(old.next) > lead
	if startsLater {
		c.report(fleet.EffectSkips, noRemedy, "makes %s skip its runs until %s", w.start)
	} else if nextRunIsMuchLater {
		c.report(fleet.EffectSkips, noRemedy, "makes %s skip its runs until %s", timeText(w.next.UnixNano()))
	}

	becomesOneTime := old.recurs && !w.recurs
	if becomesOneTime && !w.next.IsZero() {
		c.report(fleet.EffectEnds, noRemedy, "stops %s after %s", timeText(w.next.UnixNano()))
	}
}

// comparePermissions reports what a lease loses, and the events that a new owner cannot read.
func (c *comparison) comparePermissions() {
	switch old, w := c.old, c.changed; {
	case old.may == nil || w.may == nil:
		// Permissions are recorded only for leases, and for work that reads events.
	case w.Lease != nil:
		if what, lacks := w.may.Lacks(old.may); lacks {
			c.report(fleet.EffectNarrows, noRemedy, "narrows %s: it loses %s", what)
		}
	case w.Owner != old.Owner && !w.named:
		// This is an estimate. If the work's triggers name the parameters that they watch, the
		// warning EventsUnreadable is exact, and is used instead.
		if what, lacks := w.may.LacksRead(old.may, w.reads); lacks {
			c.report(fleet.EffectNarrows, noRemedy, "can hide events from %s: its new owner %s lacks %s", w.Owner, what)
		}
	}
}

// without returns the elements of list that are not in other.
func without(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(other, s) })
}

func sameHosts(a, b []*fleet.Node) bool {
	return slices.EqualFunc(a, b, func(x, y *fleet.Node) bool { return x.ID == y.ID })
}
