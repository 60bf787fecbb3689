package statewriter

import (
	"encoding/json"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// checkAssociation rejects an association that could not run now, before it is stored.
func (w *Writer) checkAssociation(item *entry.DefineItemV1, content, proof []byte) error {
	store := w.cfg.FSM.Store().Snapshot()
	owner, err := w.ownerOf(store.View, policy.DefineAssociation, item, proof)
	if err != nil {
		return err
	}

	a, err := association.Parse(content)
	if err != nil {
		return withField(err)
	}
	if _, err := association.TimetableOf(association.ScheduleOf(a), w.cfg.Wall()); err != nil {
		return withField(err)
	}
	if err := engine.CheckSchedule(store.View, a.Schedule); err != nil {
		return err
	}

	if hasHookFields(content) && store.Features() < entry.Level7 {
		return fleet.Errorf(fleet.Conflict, "--before, --after and --health require feature level %d for an association", entry.Level7).
			WithHint("upgrade all voters: fleet upgrade --help")
	}
	if hasModeFields(content) && store.Features() < entry.Level7 {
		return fleet.Errorf(fleet.Conflict, "a mode or runbook requires feature level %d for an association", entry.Level7).
			WithHint("upgrade all voters: fleet upgrade --help")
	}
	if hasFreezeField(content) && store.Features() < entry.Level8 {
		return fleet.Errorf(fleet.Conflict, "--skip-during-freeze requires feature level %d", entry.Level8).
			WithHint("upgrade all voters: fleet upgrade --help")
	}
	if hasContinueField(content) && store.Features() < entry.Level8 {
		return fleet.Errorf(fleet.Conflict, "ContinueFrom requires feature level %d", entry.Level8).
			WithHint("upgrade all voters: fleet upgrade --help")
	}

	// Only the last KeptVersions versions are stored. While new ones fail their rollouts, an old one
	// stays active, and must not be pushed out.
	active := store.Rollouts(item.Name).Active
	if active != nil && item.Next()-active.Version >= entry.KeptVersions {
		return fleet.Errorf(fleet.TooLarge, "another version would delete version %d, which is still active on hosts", active.Version).
			Because(fleet.VersionInUse).
			WithHint("remove the association, and put it again")
	}

	if err := checkHandover(store.View, item, a, owner); err != nil {
		return err
	}
	return withField(engine.CheckAssociation(store.View, a, owner))
}

// hasHookFields reports whether an association has a field that voters below entry.Level7
// reject. They reject it even if its value is empty.
func hasHookFields(content []byte) bool {
	var fields struct{ Before, After, Health json.RawMessage }
	if json.Unmarshal(content, &fields) != nil {
		return false
	}
	return fields.Before != nil || fields.After != nil || fields.Health != nil
}

// hasModeFields is like hasHookFields, for entry.Level7.
func hasModeFields(content []byte) bool {
	var fields struct{ Mode, Runbook, TargetParameter json.RawMessage }
	if json.Unmarshal(content, &fields) != nil {
		return false
	}
	return fields.Mode != nil || fields.Runbook != nil || fields.TargetParameter != nil
}

// hasFreezeField is like hasHookFields, for entry.Level8.
func hasFreezeField(content []byte) bool {
	var fields struct{ SkipDuringFreeze json.RawMessage }
	return json.Unmarshal(content, &fields) == nil && fields.SkipDuringFreeze != nil
}

// hasContinueField is like hasFreezeField.
func hasContinueField(content []byte) bool {
	var fields struct{ ContinueFrom json.RawMessage }
	return json.Unmarshal(content, &fields) == nil && fields.ContinueFrom != nil
}

// checkHandover rejects a new owner who would add hosts to an unchanged association.
//
// Labels select only the hosts that the owner's roles cover. For example, "role=web" means only the
// web servers in staging if the owner is limited to staging. Handing that association to an
// administrator would silently extend it to production.
func checkHandover(v state.View, item *entry.DefineItemV1, a *fleet.Association, owner *fleet.Operator) error {
	old := v.Newest(fleet.AssociationType, item.Name)
	if old == nil || old.Content != item.Digest() {
		return nil // creating or editing an association confirms its hosts
	}
	previous := v.Owner(state.OwnerName(old), old.Stamp)
	if previous == nil || !previous.Limited() || !policy.Of(previous).Has(policy.SendCommand) {
		return nil // there is no limited set of hosts to compare with
	}

	selectedBefore := engine.IntendedHostFilter(v, a, previous, nil)
	selectedAfter := engine.IntendedHostFilter(v, a, owner, nil)

	// Outlook's error is why the old version would fail, which must not prevent a handover.
	parts, _, _ := engine.Outlook(v, v.Definition(fleet.AssociationType, item.Name), old, engine.Input{})
	added := 0
	for _, n := range v.Nodes() {
		// A dropped host was within an owner's roles when a version was stored, but no longer is.
		// It was meant to be included, so a new owner may bring it back.
		if selectedBefore(n) || parts.Reach(n) == engine.Dropped {
			continue
		}
		if selectedAfter(n) {
			added++
		}
	}

	if added > 0 {
		return fleet.Errorf(fleet.Invalid, "as owner, %s would extend it to hosts outside the roles of %s (%d more)",
			owner.Name, previous.Name, added).
			WithHint("choose an owner with the same roles, or confirm the hosts by also editing the association")
	}
	return nil
}
