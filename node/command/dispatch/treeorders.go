package dispatch

// This file sends later orders for a command down the tree of relays that delivered it (tree.go). An
// order is a cancellation, or a release, which lets a waiting target start. Relays are not trusted,
// so an order that has no effect is resent directly.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// sendViaTree sends signed orders down the tree, each covering at most limit targets. It
// returns the targets to contact directly: those not in the tree, and those that did not act
// on a relayed order.
func (l *deliveryLoop) sendViaTree(indexes []uint32, limit int, sign func(some []uint32) (*rpc.CarryDown, error)) (direct []uint32, err error) {
	if l.fanout == nil {
		return indexes, nil
	}

	now := l.d.cfg.Now()
	var relayed []uint32
	for _, index := range indexes {
		h := l.host(index)
		switch {
		case !h.relayed && l.fanout.reaches(index):
			relayed = append(relayed, index)
		case h.relayed && h.kind == orderRelease && !l.fanout.releaseOverdue(index):
			// The relayed release may still arrive, so send nothing yet.
			h.next = now.Add(releaseRecheck)
		default:
			// The tree has no route to the target, or the relayed order had no effect.
			l.fanout.forgetRelease(index)
			direct = append(direct, index)
		}
	}

	for some := range slices.Chunk(relayed, limit) {
		m, err := sign(some)
		if err != nil {
			return direct, err
		}
		for _, index := range some {
			h := l.host(index)
			h.relayed = true
			h.next = now.Add(relayedRetry)
			if h.kind == orderRelease {
				l.fanout.noteRelease(index)
			}
		}
		l.fanout.parent.Forward(m)
	}
	return direct, nil
}

// cancelViaRelays sends cancellations through the relay tree and returns the targets to contact directly.
func (l *deliveryLoop) cancelViaRelays(c *fleet.Command, indexes []uint32) (direct []uint32, err error) {
	limit := ticket.MaxCancelled
	if c.Cancelled() {
		limit = len(c.Targets) // one cancellation covers every target
	}
	return l.sendViaTree(indexes, limit, func(some []uint32) (*rpc.CarryDown, error) {
		if c.Cancelled() {
			some = nil // a cancellation of the whole command lists no targets
		}
		signed, err := l.d.cfg.SignCancel(c, some)
		return &rpc.CarryDown{Cancel: signed}, err
	})
}
