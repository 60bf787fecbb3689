package dispatch

// The leader divides the targets of a large command into branches, and sends one branch after another
// to a host that relays it. With it goes the ticket: the voters' signed permission to start the command
// before a deadline.
//
// If delivery is slow, the leader extends that deadline (extend.go). The remaining branches then get a
// new ticket, so that they can still use relays. The extension is meant only for hosts that were online
// by the original deadline. But the ticket is valid for every target, and a relay cannot tell which were
// online. So the leader takes the others out of a branch before it sends it.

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
	cutoff time.Time // after this, a branch that would have to wait its turn is delivered directly
}

func (d *Dispatcher) newBranchTicket(c *fleet.Command, signed []byte) branchTicket {
	return branchTicket{cmd: c, signed: signed, cutoff: d.branchCutoff(c)}
}

// branchCutoff reserves the end of the delivery time for direct delivery. The deadline is in fleet
// time (cfg.Now), whereas the cutoff is for timers, and so uses the local clock.
func (d *Dispatcher) branchCutoff(c *fleet.Command) time.Time {
	left := time.Unix(0, c.ReachBy()).Sub(d.cfg.Now())
	reserve := min(directReserve, left/2)
	return time.Now().Add(left - reserve)
}

// renewTicket replaces fan.ticket if the delivery deadline has been extended.
func (fan *fanout) renewTicket(ctx context.Context) {
	current := fan.d.cfg.Store().Command(fan.cmd.ID)
	if current == nil || current.ReachBy() <= fan.ticket.cmd.ReachBy() {
		return
	}

	// The extension moves the cutoff too. On a busy leader, the old one may already have passed.
	ctx, cancel := context.WithDeadline(ctx, fan.d.branchCutoff(current))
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
		return // the deadline was not extended
	}
	for _, item := range branch {
		if !fan.d.onlineSince(item.Node, c.OnlineBy()) {
			// A failed outcome takes the target out of its branch, and the leader retries it directly.
			fan.passFirstOutcome(item.Index, outcome{err: errBehind})
		}
	}
}
