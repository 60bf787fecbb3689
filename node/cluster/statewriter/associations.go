package statewriter

import (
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
