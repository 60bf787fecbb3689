// Package receiver is the agent's entry point for commands. It receives orders from voters and
// relays, runs them (node/command/runcmd), forwards them (node/command/relay), and reports the
// results to the voters.
package receiver

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"fleet/node/command/journal"
	"fleet/node/command/relay"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/peer/rpc"
	"fleet/node/system/disk"
)

// Host is the host that receives the orders.
type Host interface {
	ID() fleet.NodeID
	Fleet() fleet.ID
	Key() identity.PrivateKey
	Trust() *identity.Trust
	// SyncTrust adopts the trust.json sent with an order, and requests fleet time if it is unknown.
	SyncTrust(trust []byte) error
	FleetTime() (time.Time, bool) // false while the host must not start commands
	Voters() []fleet.NodeID
	Leader() fleet.NodeID
	Left() bool
	Heartbeat(ctx context.Context, voter fleet.NodeID) (time.Time, error)
	RPC() *rpc.Client
	File(name string) string
	Life() context.Context // canceled when the host stops
	Log(component string) *slog.Logger
}

// Orders combines a host's command runner, relay and journal.
type Orders struct {
	*runcmd.Runner
	*relay.Relay
	Journal *journal.Journal

	host Host
	cfg  runcmd.Config
	at   failpoint.Hook
}

// New opens the journal and returns the Orders for host. It fills in the fields of cfg that
// come from the host or this package. hooks are for tests.
func New(host Host, cfg runcmd.Config, hooks journal.Hooks) (*Orders, error) {
	j, err := journal.OpenHooked(host.File("journal"), hooks)
	if err != nil {
		return nil, err
	}

	cfg.Self = host.ID()
	cfg.Fleet = host.Fleet()
	cfg.Key = host.Key()
	cfg.Journal = j
	cfg.Dir = host.File("work")
	cfg.Trust = host.Trust
	cfg.Clock = host
	cfg.Logger = host.Log("runcmd")
	o := &Orders{Journal: j, host: host, cfg: cfg, at: hooks.At}

	cfg.Report = o.report
	cfg.Starter = o.withFailpoints(cfg.Starter)
	o.Runner, err = runcmd.New(cfg)
	if err != nil {
		return nil, errors.Join(err, j.Close())
	}

	o.Relay = relay.New(relay.Config{
		Self:    cfg.Self,
		Fleet:   cfg.Fleet,
		Key:     cfg.Key,
		Trust:   host.Trust,
		Tickets: &o.Tickets,
		Time:    host.FleetTime,
		Job: func(command fleet.CommandID, attempt uint32) relay.Job {
			return job{o, o.WatchResult(command, attempt)}
		},
		Cancel:  o.cancel,
		Release: o.release,
		Open:    Open(host.RPC()),
		Life:    host.Life(),
		At:      o.at,
		Logger:  host.Log("relay"),
	})
	return o, nil
}

// Answer registers the RPC handlers for command orders and queries.
func (o *Orders) Answer(s *rpc.Server) {
	rpc.HandleCarry(s, o.Serve)
	rpc.MethodDeliver.Handle(s, rpc.IgnorePeer(o.deliver))
	rpc.MethodCancel.Handle(s, rpc.IgnorePeer(o.cancel))
	rpc.MethodRelease.Handle(s, rpc.IgnorePeer(o.release))
	rpc.MethodQueryCommand.Handle(s, rpc.IgnorePeer(o.query))
	rpc.MethodReadOutput.Handle(s, rpc.IgnorePeer(o.readOutput))
}

// Open returns a function that opens a stream to a child in a relay tree.
func Open(c *rpc.Client) func(context.Context, fleet.NodeID, *rpc.CarryOrder) (relay.Stream, error) {
	return func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error) {
		s, err := rpc.OpenCarry(ctx, c, rpc.Agent(node), order)
		if err != nil {
			return nil, err // avoid returning a typed nil
		}
		return s, nil
	}
}

// job implements relay.Job for one command on this host.
type job struct {
	o *Orders
	*runcmd.ResultWatcher
}

func (j job) Deliver(ctx context.Context, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	return j.o.deliver(ctx, req)
}

// deliver handles a command delivery. The ticket authorizes it, regardless of the sender.
func (o *Orders) deliver(ctx context.Context, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	return o.handle(req.Trust, func() (runcmd.Answer, error) {
		o.AtTicket(failpoint.Arrived, req.Ticket)
		a, err := o.Deliver(ctx, runcmd.Delivery{
			Ticket:       req.Ticket,
			Index:        req.Index,
			Path:         req.Path,
			Document:     req.Document,
			DocumentName: req.DocumentName,
			Parameters:   req.Parameters,
			Operator:     req.Operator,
		})
		if err == nil {
			o.AtTicket(failpoint.Answer, req.Ticket)
		}
		return a, err
	})
}

// cancel handles a cancellation. A voter's signature authorizes it, regardless of the sender.
func (o *Orders) cancel(ctx context.Context, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
	return o.handle(req.Trust, func() (runcmd.Answer, error) {
		return o.Cancel(ctx, runcmd.Cancellation{Cancel: req.Cancel, Index: req.Index, Path: req.Path})
	})
}

// release handles the order to start a staged command. A voter's signature authorizes it,
// regardless of the sender.
func (o *Orders) release(ctx context.Context, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
	return o.handle(req.Trust, func() (runcmd.Answer, error) { return o.Release(ctx, req.Release) })
}

// handle adopts the trust.json sent with an order and then executes the order.
func (o *Orders) handle(trust []byte, order func() (runcmd.Answer, error)) (*rpc.DeliverResponse, error) {
	if err := o.host.SyncTrust(trust); err != nil {
		return notReadyResponse(err)
	}
	a, err := order()
	if err != nil {
		return notReadyResponse(err)
	}
	return response(a), nil
}

// notReadyResponse converts a local failure, such as a full disk, into a not-ready response that gives
// the reason. Errors in the order itself are returned unchanged.
func notReadyResponse(err error) (*rpc.DeliverResponse, error) {
	kind := fleet.KindOf(err)
	local := kind == fleet.Other || kind == fleet.Unavailable || kind == fleet.Unknown
	if !local {
		return nil, err
	}

	reason := err.Error()
	if disk.IsFull(err) {
		reason = "the disk is full: " + reason
	}
	return response(runcmd.NotReadyAnswer(reason)), nil
}

func (o *Orders) query(_ context.Context, req *rpc.QueryCommandRequest) (*rpc.DeliverResponse, error) {
	a, ok := o.Query(req.Command, req.Attempt)
	if !ok {
		// The leader recognizes a lost command by its ID in this error; see dispatch/lost.go.
		return nil, fleet.Errorf(fleet.NotFound, "command %s attempt %d not found on this host", req.Command, req.Attempt)
	}
	return response(a), nil
}

// readOutput returns the output of a running command so far.
func (o *Orders) readOutput(ctx context.Context, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, rpc.ReadWait)
	defer cancel()

	from := runcmd.Cursor{Step: int(req.From.Step), Stdout: int64(req.From.Stdout), Stderr: int64(req.From.Stderr)}
	p := o.Read(ctx, req.Command, req.Attempt, from, int(req.Limit), req.Newest)

	resp := &rpc.ReadOutputResponse{
		Next:   rpc.OutputPlace{Step: uint32(p.Next.Step), Stdout: uint64(p.Next.Stdout), Stderr: uint64(p.Next.Stderr)},
		Stdout: p.Stdout,
		Stderr: p.Stderr,
		Over:   p.Over,
	}
	if !p.Started.IsZero() {
		resp.Started = p.Started.UnixNano()
	}
	return resp, nil
}

func response(a runcmd.Answer) *rpc.DeliverResponse {
	return &rpc.DeliverResponse{State: rpc.DeliverState(a.State), Result: a.Result, Detail: a.Detail, Reason: a.Reason}
}
