// Package transfer runs the steps that copy, collect and store files. It connects
// node/protocol/filecopy to the commands, the port and the file store of a host.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/filestore"
	"fleet/node/feature/sessionbroker"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/protocol/filecopy"
	"fleet/node/transport"
)

// Host is what the Part needs of its host.
type Host interface {
	filecopy.Host
	Listener(p transport.Proto) net.Listener
}

// Part runs the steps of copies, and serves their data to peers.
type Part struct {
	host Host
	peer *filecopy.Peer
}

// New returns the Part for h.
func New(h Host, admit filecopy.Admit) *Part {
	return &Part{host: h, peer: filecopy.NewPeer(h, admit)}
}

// Run serves peers, and removes abandoned partial files.
func (p *Part) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var sweeping sync.WaitGroup
	defer sweeping.Wait()
	defer cancel()
	sweeping.Go(func() {
		for sleep.For(ctx, time.Hour) {
			if err := p.peer.Sweep(time.Now()); err != nil {
				p.host.Log("copy").Warn("cannot remove the partial files of an abandoned copy", "err", err)
			}
		}
	})

	return sessionbroker.Accept(ctx, p.host.Listener(transport.Copy), func(conn *transport.Conn) {
		if err := p.peer.Serve(ctx, conn, conn.Peer.Node); err != nil {
			p.host.Log("copy").Debug("a peer's request failed", "peer", conn.Peer.Node, "err", err)
		}
	})
}

// Plugins returns the actions.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{
		document.ActionCopy:       action(p.peer.Receive),
		document.ActionCopyV2:     action(p.peer.Receive),
		document.ActionCollect:    action(p.peer.SendCollected),
		document.ActionStoreFiles: action(p.store),
	}
}

type action func(ctx context.Context, t *filecopy.Task, o *filecopy.Order) error

// Run implements runcmd.Plugin.
func (a action) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	o, err := filecopy.ParseOrder(t.Step)
	if !t.Account.Own { // the agent would use its own permissions
		err = errors.New("files cannot be copied as another user; set their owner instead")
	}
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
	}

	limited, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	err = a(limited, &filecopy.Task{Command: t.Command, Ticket: t.Ticket, Stdout: t.Data()}, o)
	switch {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	case limited.Err() != nil:
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: fmt.Sprintf("timed out after %s", o.Timeout)}
	}

	fmt.Fprintln(t.Stderr, err) // print the full error, since a long path can get the step's reason truncated
	if filecopy.Retryable(err) {
		return runcmd.Outcome{State: fleet.Failed, Code: filecopy.CodeRetry, Reason: err.Error()}
	}
	return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
}

// store receives a copy into the host's file store, whatever destination the order names.
func (p *Part) store(ctx context.Context, t *filecopy.Task, o *filecopy.Order) error {
	o.Destination = p.host.File(filestore.DirName)
	o.Owner = ""
	o.Mode = "600"
	if err := os.MkdirAll(o.Destination, 0o700); err != nil {
		return err
	}
	return p.peer.Receive(ctx, t, o)
}
