package node

import (
	"context"
	"fmt"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// part is what every part has; those below are for who needs them. A part is made
// before the host runs: it may ask its host for anything only once Run was called.
type part interface {
	// Run runs until ctx is done. An error stops the host: a part that can go on
	// without what failed logs it, and warns.
	Run(ctx context.Context) error
}

type (
	// leadingPart does something while this host leads the quorum, until ctx is done.
	leadingPart interface{ Lead(ctx context.Context) }

	// warningPart says what is wrong on this host, and what to do about it, in
	// fleet status.
	warningPart interface{ Warnings() []fleet.Warning }

	// fleetWarningPart says what this host of the quorum knows to be wrong with the
	// fleet, to whoever asks for its status.
	fleetWarningPart interface{ FleetWarnings() []fleet.Warning }

	// answeringPart answers rows of rpc.Methods. A part of the
	// quorum is asked only by hosts that are enrolled, and while it runs.
	answeringPart interface{ Answer(s *rpc.Server) }

	// pluginPart runs steps of documents. Only a part of every host can.
	pluginPart interface{ Plugins() runcmd.Plugins }
)

type namedPart struct {
	name string
	part part
}

// partsTime is how long the parts have to end one after the other; then those that
// still run are all told to.
const partsTime = 5 * time.Second

// runParts starts parts in order and ends them backwards: one may need those
// before it until its end.
func runParts(ctx context.Context, parts []namedPart) error {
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
	late := time.AfterFunc(partsTime, func() { endAll(context.Cause(ctx)) })
	defer late.Stop()
	for i := len(ends) - 1; i >= 0; i-- {
		ends[i](context.Cause(ctx))
	}
	return err
}

// warningsOf are those of all parts.
func warningsOf(parts []namedPart) []fleet.Warning {
	var ws []fleet.Warning
	for _, p := range parts {
		if p, ok := p.part.(warningPart); ok {
			ws = append(ws, p.Warnings()...)
		}
	}
	return ws
}

// answer has each part answer its methods.
func answer(s *rpc.Server, parts []namedPart) {
	for _, p := range parts {
		if p, ok := p.part.(answeringPart); ok {
			p.Answer(s)
		}
	}
}
