// Package part defines the long-running components of a host, and runs a list of them. Package node
// lists the parts of every host, and package voter those of a quorum member.
package part

import (
	"context"
	"fmt"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Part is a long-running component of a host. The interfaces below are optional extensions. A
// Part is created before the host starts, and must not call the host until Run is called.
type Part interface {
	// Run runs until ctx is done. An error stops the host, so a part should log and warn about
	// failures that it can survive.
	Run(ctx context.Context) error
}

type (
	// Leader runs leader-only work until ctx is done.
	Leader interface{ Lead(ctx context.Context) }

	// Warner reports problems on this host, with their remedies, for fleet status.
	Warner interface{ Warnings() []fleet.Warning }

	// FleetWarner reports fleet-wide problems known to this quorum member, for status requests.
	FleetWarner interface{ FleetWarnings() []fleet.Warning }

	// Answerer registers handlers for methods in rpc.Methods. The handlers of a quorum part
	// are called only by enrolled hosts, and only while the part runs.
	Answerer interface{ Answer(s *rpc.Server) }

	// PluginProvider provides plugins for document steps. Only parts that run on every host can do so.
	PluginProvider interface{ Plugins() runcmd.Plugins }
)

// Named is a part with the name that its errors carry.
type Named struct {
	Name string
	Part Part
}

// stopTimeout is how long parts have to stop one at a time before the rest are canceled together.
const stopTimeout = 5 * time.Second

// Run runs parts until ctx is done or one of them fails. It starts them in order and stops them in
// reverse, because a part may depend on earlier ones until it has stopped.
func Run(ctx context.Context, parts []Named) error {
	// The parts must not inherit the cancellation of ctx, which would stop them all at once.
	partsCtx, cancelAll := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelAll(nil)

	failed := make(chan error, len(parts))
	var stops []func(cause error)
	for _, p := range parts {
		stops = append(stops, start(partsCtx, p, failed))
	}

	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
	}

	timeout := time.AfterFunc(stopTimeout, func() { cancelAll(context.Cause(ctx)) })
	defer timeout.Stop()
	for i := len(stops) - 1; i >= 0; i-- {
		stops[i](context.Cause(ctx))
	}
	return err
}

// start runs a part in the background. If the part fails before it is canceled, its error is sent
// to failed. stop cancels the part, and waits until it has returned.
func start(ctx context.Context, p Named, failed chan<- error) (stop func(cause error)) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := p.Part.Run(ctx); err != nil && ctx.Err() == nil {
			failed <- fmt.Errorf("%s: %w", p.Name, err)
		}
	}()

	return func(cause error) {
		cancel(cause)
		<-done
	}
}

// Warnings collects the warnings of all parts.
func Warnings(parts []Named) []fleet.Warning {
	var ws []fleet.Warning
	for _, p := range parts {
		if p, ok := p.Part.(Warner); ok {
			ws = append(ws, p.Warnings()...)
		}
	}
	return ws
}

// RegisterHandlers registers the RPC handlers of each part.
func RegisterHandlers(s *rpc.Server, parts []Named) {
	for _, p := range parts {
		if p, ok := p.Part.(Answerer); ok {
			p.Answer(s)
		}
	}
}
