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
	if len(indexes) == 0 && !cancelledEverywhere(current) {
		return nil, fleet.Errorf(fleet.Conflict, "command %s is not cancelled on all of its targets", c.ID)
	}
	for _, index := range indexes {
		if !mayCancel(current, store.Invocation(c.ID, index)) {
			return nil, fleet.Errorf(fleet.Conflict, "target %d of command %s is not cancelled", index, c.ID)
		}
	}

	b := ticket.SignCancel(key, ticket.CancelOf(c, s.roots.rootFor(c), trust.Fleet, trust.Epoch, indexes))
	if b == nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot encode the cancellation of command %s", c.ID)
	}
	return b, nil
}

// cancelledEverywhere reports whether c exists and all of its unfinished targets are canceled.
func cancelledEverywhere(c *fleet.Command) bool {
	return c != nil && c.Unfinished() <= c.Count(fleet.CancelPending, fleet.CancelInProgress)
}

// mayCancel reports whether a cancellation may name the target of row. c and row may be nil.
func mayCancel(c *fleet.Command, row *fleet.Invocation) bool {
	if row == nil {
		return false
	}
	if row.State.Cancel() == row.State {
		return true // already canceled, or finished
	}
	return row.State == fleet.Released && c != nil && c.Stopped()
}
