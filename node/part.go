package node

import (
	"context"
	"fmt"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// part is a long-running component of a host. The interfaces below are optional extensions. A
// part is created before the host starts, and must not call the host until Run is called.
type part interface {
	// Run runs until ctx is done. An error stops the host, so a part should log and warn about
	// failures that it can survive.
	Run(ctx context.Context) error
}

type (
	// leadingPart runs leader-only work until ctx is done.
	leadingPart interface{ Lead(ctx context.Context) }

	// warningPart reports problems on this host, with their remedies, for fleet status.
	warningPart interface{ Warnings() []fleet.Warning }

	// fleetWarningPart reports fleet-wide problems known to this quorum member, for status requests.
	fleetWarningPart interface{ FleetWarnings() []fleet.Warning }

	// answeringPart registers handlers for methods in rpc.Methods. The handlers of a quorum part
	// are called only by enrolled hosts, and only while the part runs.
	answeringPart interface{ Answer(s *rpc.Server) }

	// pluginPart provides plugins for document steps. Only parts that run on every host can do so.
	pluginPart interface{ Plugins() runcmd.Plugins }
)

type namedPart struct {
	name string
	part part
}

// partsStopTimeout is how long parts have to stop one at a time before the rest are canceled together.
const partsStopTimeout = 5 * time.Second

// runParts starts parts in order and stops them in reverse, because a part may depend on
// earlier ones until it has stopped.
func runParts(ctx context.Context, parts []namedPart) error {
	// The parts must not inherit the cancellation of ctx, which would stop them all at once.
	all, endAll := context.WithCancelCause(context.WithoutCancel(ctx))
	defer endAll(nil)

	failed := make(chan error, len(parts))
	var ends []func(why error)
	for _, p := range parts {
		running, cancel := context.WithCancelCause(all)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			if err := p.part.Run(running); err != nil && running.Err() == nil {
				failed <- fmt.Errorf("%s: %w", p.name, err)
			}
		}()
		ends = append(ends, func(why error) {
			cancel(why)
			<-ended
		})
	}

	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
	}

	late := time.AfterFunc(partsStopTimeout, func() { endAll(context.Cause(ctx)) })
	defer late.Stop()
	for i := len(ends) - 1; i >= 0; i-- {
		ends[i](context.Cause(ctx))
	}
	return err
}

// warningsOf collects the warnings of all parts.
func warningsOf(parts []namedPart) []fleet.Warning {
	var ws []fleet.Warning
	for _, p := range parts {
		if p, ok := p.part.(warningPart); ok {
			ws = append(ws, p.Warnings()...)
		}
	}
	return ws
}

// registerHandlers registers the RPC handlers of each part.
func registerHandlers(s *rpc.Server, parts []namedPart) {
	for _, p := range parts {
		if p, ok := p.part.(answeringPart); ok {
			p.Answer(s)
		}
	}
}
