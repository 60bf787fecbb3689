package node

// This file starts and stops a host that New has built. Each long-running component runs under n.life,
// with a name for logs and errors. Voters are the hosts that hold the fleet's state; they and the
// hosts that are eligible to vote are the quorum members.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/agent/part"
	"fleet/node/lib/lifecycle"
	"fleet/node/peer/reverse"
	"fleet/node/transport"
)

// EndTimeout is how long to wait for all components to stop. Each also has its own timeout.
const EndTimeout = stopTimeout + 5*time.Second

// Start starts every component and returns. Use Ready to wait until a voter has responded.
func (n *Node) Start(context.Context) error {
	endTransport := n.startTransport()
	go n.finish(endTransport)

	// Once "fleet status" answers, the agent must not look like a release without emergency access.
	// Connections wait in this listener until the part for sessions has started.
	n.transport.Listener(transport.Emergency)

	if err := n.localSocket().Listen(); err != nil {
		return errors.Join(err, n.Stop(context.Background()))
	}

	n.life.Run("rpc", func(ctx context.Context) error { return n.rpcServer.Serve(ctx, n.transport.Listener(transport.RPC)) })
	n.life.Run("join", func(ctx context.Context) error {
		return n.joinServer().Serve(ctx, n.transport.Listener(transport.Join))
	})

	n.life.Run("seat", n.membership.Run)
	if err := n.resumeQuorumMember(); err != nil {
		return errors.Join(err, n.Stop(context.Background()))
	}

	n.addressWatch.DetectMove(n.life.Context())
	n.life.Run("agent", n.commands.Run)
	n.connectToVoters()
	n.life.Run("disk", n.space.Run)
	n.life.Run("gossip", n.gossipRing.Run)
	n.life.Run("renewal", n.credentials.Run)
	n.life.Run("address", n.addressWatch.Run)
	n.life.Run("provisional", n.cloneGuard.Run)
	n.life.Run("seek", n.voterSearch.Run)
	n.life.Run("standing", n.departure.Run)
	n.life.Run("recheck", n.trustStore.Run)
	n.life.Run("parts", func(ctx context.Context) error { return part.Run(ctx, n.parts) })

	if gone := n.self.Gone(); gone != nil {
		n.log.Error("this host is no longer in the fleet and will not run commands", "reason", gone.Message)
	}
	return nil
}

// resumeQuorumMember starts the quorum services if this host was a quorum member when it last ran.
func (n *Node) resumeQuorumMember() error {
	if n.voterDamage != nil {
		n.quorumRole.FenceForDamage(n.voterDamage)
		return nil
	}
	if n.self.QuorumCert() == nil {
		return nil
	}
	if n.membership.RecoveredWithout() {
		return nil // the call has retired this host's quorum keys and Raft log
	}
	if n.space.IsFull() {
		n.membership.VoteWhenThereIsSpace()
		return nil
	}
	return n.membership.ResumeMember()
}

func (n *Node) connectToVoters() {
	connections := reverse.New(n)
	n.life.Run("reverse connections", connections.Run)
	n.life.Run("heartbeats", func(ctx context.Context) error {
		connections.AwaitFirst(ctx)
		return n.beats.Run(ctx)
	})
}

// startTransport runs the transport and returns a function that stops it. The transport
// outlives the components, which use it while they shut down.
func (n *Node) startTransport() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := n.transport.Run(ctx); err != nil && ctx.Err() == nil {
			n.life.Fatal(fmt.Errorf("transport: %w", err))
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}

// finish waits for the host to stop and then closes its resources.
func (n *Node) finish(endTransport func()) {
	n.life.Finish(EndTimeout, func() {
		endTransport()
		if err := errors.Join(n.rpc.Close(), n.transport.Close(), n.commands.Journal.Close()); err != nil {
			n.log.Warn("cannot close all resources during shutdown", "err", err)
		}
	})
}

// Stop transfers leadership if this host is the leader, stops every component and waits. It
// may be called more than once.
func (n *Node) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()

	n.life.MarkStopping()
	if m := n.voter.Load(); m != nil && n.life.Context().Err() == nil {
		m.HandOver(ctx)
	}
	n.life.End(lifecycle.ErrStopped)

	select {
	case <-n.life.Done():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop: some components are still running: %w", context.Cause(ctx))
	}
}

// Ready is closed when a voter has answered this host for the first time.
func (n *Node) Ready() <-chan struct{} { return n.life.Ready() }

// Restart is closed when the binary has been replaced and the agent should exit so that the
// new one starts.
func (n *Node) Restart() <-chan struct{} { return n.upgrades.Restart() }

// Done is closed when the host has stopped.
func (n *Node) Done() <-chan struct{} { return n.life.Done() }

// Err returns why the host stopped. It is nil while the host runs and after Stop.
func (n *Node) Err() error { return n.life.Err() }
