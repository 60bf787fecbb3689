package control

import (
	"slices"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// checkAssociation rejects an association that could not run now, before it is stored.
func (c *Control) checkAssociation(item *entry.DefineItemV1, content, proof []byte) error {
	store := c.cfg.FSM.Store().Snapshot()
	owner, err := c.ownerOf(store.View, policy.DefineAssociation, item, proof)
	if err != nil {
		return err
	}
	a, err := association.Parse(content)
	if err == nil {
		_, err = association.TimetableOf(association.ScheduleOf(a), c.cfg.Wall())
	}
	if err != nil {
		return withField(err)
	}
	all := slices.DeleteFunc(store.Definitions(fleet.AssociationType, "", "", 0), func(d *fleet.Definition) bool { return d.Newest().Removed })
	if store.Newest(fleet.AssociationType, item.Name) == nil && len(all) >= association.Max {
		return fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d associations", association.Max)
	}
	if active := store.Rollouts(item.Name).Active; active != nil && item.Next()-active.Version >= entry.KeptVersions {
		return fleet.Errorf(fleet.TooLarge, "another version would delete version %d, which hosts still keep", active.Version).
			WithHint("remove the association, and put it again")
	}
	return withField(derive.CheckAssociation(store.View, a, owner))
}
