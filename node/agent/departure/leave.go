package departure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/agent/self"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
)

// This file implements "fleet leave": root requests it on the local socket, the host signs the
// request with its agent key, and the quorum commits it.

// Timeouts for leaving the fleet.
const (
	drainTimeout        = 30 * time.Second // for stopping commands and reporting their results
	leaveRequestTimeout = 60 * time.Second // for the quorum's response
)

// Leave permanently removes this host from the fleet. On success, the caller should send its
// response and then call done, which stops the host.
func (d *Departure) Leave(ctx context.Context, req fleet.LeaveRequest) (result *fleet.LeaveResult, done func(), err error) {
	if !d.leaveMu.TryLock() {
		return nil, nil, fleet.Errorf(fleet.Conflict, "this host is already leaving the fleet")
	}
	defer d.leaveMu.Unlock()

	if err := d.checkMayLeave(req.Force); err != nil {
		return nil, nil, err
	}

	d.cfg.Self.SetLeaving(true) // no new commands start after this
	result, err = d.drainAndLeave(ctx, req.Force)
	if err != nil {
		d.cfg.Self.SetLeaving(false) // the host stays in the fleet, so it must run commands again
		return nil, nil, err
	}

	stopHost := func() {
		d.cfg.Life.MarkStopping()
		d.cfg.Life.End(lifecycle.ErrStopped)
	}
	return result, stopHost, nil
}

// drainAndLeave reports the remaining command results, and then has the quorum remove this host.
// It cancels unfinished commands only if force is set. New commands must already be blocked.
func (d *Departure) drainAndLeave(ctx context.Context, force bool) (*fleet.LeaveResult, error) {
	if open := d.cfg.Orders.Settled(); open > 0 && !force {
		return nil, fleet.Errorf(fleet.Conflict, "commands are still running or queued on this host (%d)", open).
			WithHint("wait for them to finish (fleet status shows the count), or cancel them with: fleet leave --force")
	}

	departing, cancel := context.WithTimeout(ctx, drainTimeout)
	canceled, unreported := d.cfg.Orders.Depart(departing)
	cancel()
	if unreported > 0 {
		d.cfg.Logger.Warn("some command results were not reported before leaving", "results", unreported)
	}

	at, err := d.requestLeave(ctx)
	if err != nil {
		return nil, errStillInFleet(d.cfg.Self.Info().Name, canceled, err)
	}

	d.cfg.Self.ForgetGone() // a removal detected in the meantime was caused by this request
	d.end(enrollment.Gone{
		How:     enrollment.GoneLeft,
		Message: fmt.Sprintf("this host left fleet %s on %s", d.cfg.Self.Info().Name, time.Unix(0, at).UTC().Format(time.RFC3339)),
	})

	return &fleet.LeaveResult{
		FleetName:  d.cfg.Self.Info().Name,
		InstanceId: d.cfg.Self.ID(),
		Name:       d.cfg.Self.Name(),
		DataDir:    d.cfg.Self.Dir().Path(),
		At:         fleet.InstantOf(at),
		Cancelled:  canceled,
		Unreported: unreported,
	}, nil
}

// checkMayLeave runs the checks that must pass before any command is blocked or canceled.
func (d *Departure) checkMayLeave(force bool) error {
	if gone := d.cfg.Self.Gone(); gone != nil {
		return self.GoneError(gone)
	}

	p := d.cfg.Clones.Provisional()
	if p != nil && !force && d.cfg.Self.Dir().Machine().Provisional(d.cfg.Now()) {
		return fleet.Errorf(fleet.Conflict,
			"this machine may be a clone of %s, which last ran at %s; leaving would remove that host too",
			d.cfg.Self.Name(), p.Original).
			WithHint("%s", warning.MachineChanged.Remedy)
	}

	if d.cfg.Member() != nil {
		return raftfsm.VoterRemovalError(&fleet.Node{ID: d.cfg.Self.ID(), Name: d.cfg.Self.Name()})
	}
	if status := d.cfg.Status.LocalStatus(); !status.QuorumReachable {
		cause := fleet.Errorf(fleet.NoQuorum, "no recent response from a voter that has a leader")
		return errStillInFleet(d.cfg.Self.Info().Name, 0, cause)
	}
	return nil
}

// errStillInFleet wraps err to explain that the host has not left the fleet.
func errStillInFleet(name string, cancelled int, err error) error {
	changed := "nothing changed"
	if cancelled > 0 {
		changed = fmt.Sprintf("its %d commands were cancelled, and nothing else changed", cancelled)
	}

	e := fleet.Errorf(fleet.KindOf(err), "this host is still in fleet %s, %s: %w", name, changed, err)
	if fleet.KindOf(err) == fleet.NoQuorum {
		return e.WithHint("leaving requires a quorum: try again when fleet status shows that the quorum is reachable")
	}
	if cause, ok := errors.AsType[*fleet.Error](err); ok {
		e.Hint = cause.Hint
	}
	return e
}

// requestLeave asks the quorum to remove this host, and returns the commit time.
func (d *Departure) requestLeave(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, leaveRequestTimeout)
	defer cancel()

	leave := identity.Leave{Fleet: d.cfg.Self.Fleet(), Node: d.cfg.Self.ID(), Epoch: uint32(d.cfg.View.FleetNow().Unix())}
	signed, err := identity.NewLeave(leave, d.cfg.Self.Key())
	if err != nil {
		return 0, err
	}

	var failures []error
	for _, voter := range d.cfg.Self.Voters() {
		resp, err := rpc.MethodLeave.Call(ctx, d.cfg.RPC, rpc.QuorumHost(voter), &rpc.LeaveRequest{Farewell: signed})
		if err == nil {
			return resp.At, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", d.cfg.View.DisplayName(voter), err))
		switch fleet.KindOf(err) {
		case fleet.Conflict, fleet.Invalid, fleet.NotFound, fleet.Expired:
			return 0, err // the other voters would return the same error
		}
	}

	// The request may have been committed and the response lost. If so, k voters confirm the removal.
	d.askIfRemoved(ctx)
	if d.cfg.Self.Gone() != nil {
		return d.cfg.Now().UnixNano(), nil
	}
	return 0, fleet.Errorf(fleet.NoQuorum, "no voter accepted the request to leave: %w", errors.Join(failures...))
}
