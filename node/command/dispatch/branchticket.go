package dispatch

// If the delivery deadline is extended (extend.go), the branches that have not started yet get the
// new ticket, so that a slow fleet keeps using its relays. That ticket is valid for every target,
// and a relay cannot tell which were online in time. So the leader leaves the others out.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// branchTicket is the ticket with which a fanout starts its next branch.
type branchTicket struct {
	cmd    *fleet.Command // as it was when the ticket was signed
	signed []byte
	cutoff time.Time // until when a branch waits for the window; see directReserve
}

func (d *Dispatcher) newBranchTicket(c *fleet.Command, signed []byte) branchTicket {
	left := time.Unix(0, c.ReachBy()).Sub(d.cfg.Now())
	reserve := min(directReserve, left/2)
	return branchTicket{cmd: c, signed: signed, cutoff: time.Now().Add(left - reserve)}
}

// renewTicket replaces fan.ticket if the delivery deadline has been extended.
func (fan *fanout) renewTicket(ctx context.Context) {
	current := fan.d.cfg.Store().Command(fan.cmd.ID)
	if current == nil || current.ReachBy() <= fan.ticket.cmd.ReachBy() {
		return
	}

	ctx, cancel := context.WithDeadline(ctx, fan.ticket.cutoff)
	defer cancel()
	signed, err := fan.d.cfg.Collect(ctx, current)
	if err != nil {
		// The next branch tries again, and direct delivery takes over at the cutoff.
		fan.d.cfg.Logger.Debug("failed to renew the relays' ticket", "command", current.ID, "err", err)
		return
	}
	fan.ticket = fan.d.newBranchTicket(current, signed.Encode())
}

// handBackOffline leaves the targets that must not get an extended ticket to direct delivery, which
// enforces each one's own deadline.
func (fan *fanout) handBackOffline(branch []rpc.CarryItem) {
	c := fan.ticket.cmd
	if c.ExtendedTo == 0 {
		return
	}
	for _, item := range branch {
		if !fan.d.onlineSince(item.Node, c.OnlineBy()) {
			fan.passFirstOutcome(item.Index, outcome{err: errBehind})
		}
	}
}
