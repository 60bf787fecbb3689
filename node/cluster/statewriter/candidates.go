package statewriter

// This file checks voter candidates. Unlike an ordinary host, a voter must accept inbound
// connections and have an accurate clock.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/errno"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

const probeTime = 4 * time.Second

// probe connects to a host's port, and returns how far its clock is ahead.
func (w *Writer) probe(ctx context.Context, n *fleet.Node) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	offset, err := w.cfg.Probe(ctx, n.ID)
	if err == nil {
		return offset, nil
	}
	w.cfg.Logger.Warn("cannot connect to a voter candidate", "peer", n.ID, "err", err)
	return 0, errCannotConnect(w.cfg.FSM.Store().NodeName(w.cfg.Self), n, err)
}

// errNoDialBack is the cause of a failed probe by another host, which reports no details.
var errNoDialBack = errors.New("its test connection failed")

// errCannotConnect returns the error for a current or future voter that the host named from cannot reach.
func errCannotConnect(from string, n *fleet.Node, cause error) error {
	oneLine := strings.ReplaceAll(cause.Error(), "\n", "; ") // each address of the host has a line
	return fleet.Errorf(fleet.Conflict, "%s cannot connect to %s at %s, and a voter must accept connections: %s",
		from, n.Name, n.Address, oneLine).
		WithHint("%s", connectHint(from, n, cause))
}

// connectHint returns what to do about a failed probe. If several addresses were tried, it
// addresses the attempt that got furthest.
func connectHint(from string, n *fleet.Node, cause error) string {
	_, port, _ := net.SplitHostPort(n.Address) // a registered address is valid
	openPort := fmt.Sprintf("open port %[1]s (TCP and UDP) on %[2]s, for example with ufw allow %[1]s, "+
		"and check that %[3]s allows outbound connections", port, n.Name, from)
	diagnose := fmt.Sprintf("for details, run on %s: fleet doctor %s", from, n.Address)
	timedOut := errors.Is(cause, context.DeadlineExceeded) || errors.Is(cause, os.ErrDeadlineExceeded)

	switch {
	case errors.Is(cause, transport.ErrHandshakeStalled):
		return "the port is open, so check the MTU between the hosts, and that the agent does not hang; " + diagnose
	case errno.Is(cause, syscall.ECONNREFUSED):
		return fmt.Sprintf("start fleet on %s; if it is running, %s", n.Name, openPort)
	case errno.Is(cause, syscall.EHOSTUNREACH, syscall.ENETUNREACH):
		return fmt.Sprintf("check that %s is up, and the routes and firewalls of both hosts; %s", n.Name, diagnose)
	case timedOut, errors.Is(cause, errNoDialBack):
		return openPort + "; " + diagnose
	}
	return diagnose
}

// requireOpenPorts fails if Raft could not reach a host that is about to vote.
func (w *Writer) requireOpenPorts(ctx context.Context, next *identity.Trust) error {
	store := w.cfg.FSM.Store()
	failures := make([]error, len(next.Voters))
	var wg sync.WaitGroup
	for i, v := range next.Voters {
		if n := store.Node(v.Node); n != nil && !store.Trust().HasVoter(v.Node) {
			wg.Go(func() { _, failures[i] = w.probe(ctx, n) })
		}
	}
	wg.Wait()
	return cmp.Or(failures...)
}

// probeBack returns an error if a host reports that it cannot connect to this voter's
// registered address. The host may still reach it at another address.
func (w *Writer) probeBack(ctx context.Context, id fleet.NodeID) error {
	store := w.cfg.FSM.Store()
	self := store.Node(w.cfg.Self)
	resp, err := rpc.MethodDialBack.Call(ctx, w.cfg.RPC, rpc.Agent(id), &rpc.Empty{})
	if err != nil || resp.TCP || self == nil {
		return nil // only a completed probe is evidence
	}
	return errCannotConnect(store.NodeName(id), self, errNoDialBack)
}

// awaitCandidate waits until a host has replicated the log. If that is slow, it checks that
// the host can connect back, because a host with a new store first contacts the voters.
func (w *Writer) awaitCandidate(ctx context.Context, id fleet.NodeID) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	slow := time.AfterFunc(probeTime, func() {
		err := w.probeBack(ctx, id)
		if err == nil {
			return
		}

		// The host may have reached this voter at another address, so give up only if it shows no progress.
		responses := askOthers(ctx, w, []fleet.NodeID{id}, rpc.MethodApplied)
		if resp := responses[0]; resp == nil || resp.Index == 0 {
			cancel(err)
		}
	})
	defer slow.Stop()

	err := w.cfg.Quorum.CaughtUp(ctx, id)
	if err == nil {
		return nil
	}
	if probeErr := context.Cause(ctx); fleet.KindOf(probeErr) == fleet.Conflict {
		return probeErr // the timer above ended the wait, with the error of probeBack
	}
	name := w.cfg.FSM.Store().NodeName(id)
	return fleet.Errorf(fleet.Unavailable, "%s has not caught up with the log: %w", name, err).
		WithHint("check its connections with fleet doctor on %s, then run the command again", name)
}

// CandidateWarnings reports what would make a host a poor voter.
func (w *Writer) CandidateWarnings(ctx context.Context, id fleet.NodeID) (all []fleet.Warning) {
	store := w.cfg.FSM.Store()
	n := store.Node(id)
	if n == nil || store.Trust().HasVoter(id) {
		return nil
	}

	self := store.NodeName(w.cfg.Self)
	if offset, err := w.probe(ctx, n); err != nil {
		all = append(all, warning.PortClosed.With(err, fleet.HintOf(err)))
	} else if offset.Abs() > entry.Skew {
		all = append(all, warning.CandidateClockOff.With(n.Name, fleet.OffsetText(offset), self))
	}

	seen := w.Presence(ctx)
	if slices.Contains(seen[id].Warnings, warning.DiskFull.Code) {
		all = append(all, warning.CandidateDiskLow.With(n.Name))
	}

	version := seen[id].Version
	ownVersion := seen[w.cfg.Self].Version
	if version != "" && ownVersion != "" && version != ownVersion {
		all = append(all, warning.CandidateVersionSkew.With(n.Name, version, self, ownVersion))
	}
	return all
}
