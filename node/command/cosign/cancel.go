package cosign

import (
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// Cancel signs a cancellation for the targets at indexes (ascending), or for all targets if
// indexes is empty. One signature is enough: a Cancel can only stop hosts, and must not wait
// for k voters. It signs only for targets that, in the local state, an operator canceled, or
// that were released but must not start because too many targets failed. Finished targets are
// ignored.
func (s *Signer) Cancel(c *fleet.Command, indexes []uint32) ([]byte, error) {
	trust := s.cfg.Store().Trust()
	if trust == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the fleet is not initialized yet")
	}
	key := s.cfg.Key()
	if !trust.IsVoter(s.cfg.Self, key.Public()) {
		return nil, fleet.Errorf(fleet.Unavailable, "cannot sign a cancellation: this host is not a voter")
	}
	store := s.cfg.Store()
	current := store.Command(c.ID)
	if len(indexes) == 0 && (current == nil || current.Unfinished() > current.Count(fleet.CancelPending, fleet.CancelInProgress)) {
		return nil, fleet.Errorf(fleet.Conflict, "command %s is not cancelled on all of its targets", c.ID)
	}
	for _, index := range indexes {
		row := store.Invocation(c.ID, index)
		if stopped := row != nil && row.State == fleet.Released && current != nil && current.Stopped(); row == nil || row.State.Cancel() != row.State && !stopped {
			return nil, fleet.Errorf(fleet.Conflict, "target %d of command %s is not cancelled", index, c.ID)
		}
	}
	b := ticket.SignCancel(key, ticket.CancelOf(c, trust.Fleet, trust.Epoch, indexes))
	if b == nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot encode the cancellation of command %s", c.ID)
	}
	return b, nil
}
