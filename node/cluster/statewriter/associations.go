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
func (c *Control) checkAssociation(item *entry.DefineItemV1, content, proof []byte) error {
	store := c.cfg.FSM.Store().Snapshot()
	owner, err := c.ownerOf(store.View, policy.DefineAssociation, item, proof)
	if err != nil {
		return err
	}

	a, err := association.Parse(content)
	if err != nil {
		return withField(err)
	}
	if _, err := association.TimetableOf(association.ScheduleOf(a), c.cfg.Wall()); err != nil {
		return withField(err)
	}
	if err := engine.CheckSchedule(store.View, a.Schedule); err != nil {
		return err
	}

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

// checkHandover rejects a new owner who would add hosts to an unchanged association. Labels
// select only the hosts that the owner's roles cover.
func checkHandover(v state.View, item *entry.DefineItemV1, a *fleet.Association, owner *fleet.Operator) error {
	old := v.Newest(fleet.AssociationType, item.Name)
	if old == nil || old.Content != item.Digest() {
		return nil
	}
	previous := v.Owner(state.OwnerName(old), old.Stamp)
	if previous == nil || !previous.Limited() || !policy.Of(previous).Has(policy.SendCommand) {
		return nil
	}

	selectedBefore := engine.Intended(v, a, previous, nil)
	selectedAfter := engine.Intended(v, a, owner, nil)
	parts, _, _ := engine.Outlook(v, v.Definition(fleet.AssociationType, item.Name), old, engine.Input{})
	added := 0
	for _, n := range v.Nodes() {
		// A new owner may restore dropped hosts.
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
