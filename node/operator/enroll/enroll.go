// Package enroll installs fleet on hosts that the operator reaches with ssh, and joins them to an
// existing fleet or a new one. Unenroll removes it again.
//
// A run checks all hosts before it changes any. A host that fails a step is left out of the later
// ones, and the others continue. Each run determines what is left to do from the hosts and the
// fleet, so it can be interrupted and repeated. Only the creation and the removal of a fleet need a
// record on this machine; see pendingFleet and pendingRemoval.
package enroll

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/system/openssh"
)

const (
	// MaxHosts limits one run, which keeps an ssh process for each host.
	MaxHosts = 500

	// DefaultConcurrency is below 10, the number of unfinished logins from which a jump host's sshd
	// drops connections by default (MaxStartups).
	DefaultConcurrency = 8

	// interruptDelay is how long a failed step waits to see whether it was interrupted. Ctrl-C also
	// reaches ssh, which can exit before this process has canceled its context.
	interruptDelay = 200 * time.Millisecond
)

// A Target is a host to enroll.
type Target struct {
	Name         string // as the operator wrote it
	SSH          openssh.Destination
	SudoPassword string
	Labels       map[string]string
	Inventory    string   // the name of the file that lists the host, if any
	Groups       []string // the keys of the labels that come from there
	Err          error    // if set, the host fails with this error, and is not contacted
}

// Options describes a run.
type Options struct {
	Targets      []Target
	Binaries     Binaries
	Concurrency  int
	OpenFirewall bool
	DryRun       bool // stop after the checks

	// New describes the fleet to create. If it is nil, the hosts join the fleet of Credential.
	New            *NewFleet
	Credential     identity.Credential
	CredentialPath string
	Client         client.Options

	Now      func() time.Time
	Observer Observer
}

// An Observer follows a run.
type Observer interface {
	// Progress reports that a step has finished on some of its hosts. It starts with done = 0.
	Progress(step string, done, total int)
	Note(text string)
	Warn([]fleet.Warning)
}

// An enrollment is the state of one run.
type enrollment struct {
	Options
	hosts []*host

	creation *creation      // nil without Options.New
	api      *client.Client // nil until the fleet exists

	routesUnchecked bool  // a voter's firewall is still to be opened
	otherVotersErr  error // the fleet's voters are not the planned ones, which does not stop the run
}

// CheckHostCount fails if one run cannot enroll that many hosts.
func CheckHostCount(count int) error {
	if count > MaxHosts {
		return operator.Usagef("%d hosts exceed the limit of %d for one run", count, MaxHosts).
			WithHint("enroll them in parts, each named by a node set")
	}
	return nil
}

// Run enrolls the targets. The failures of single hosts are in the result. An error means that
// the run stopped early; the result then shows how far it got, unless it contacted no host.
func Run(ctx context.Context, o Options) (*Result, error) {
	if err := CheckHostCount(len(o.Targets)); err != nil {
		return nil, err
	}

	e := &enrollment{Options: o}
	for _, target := range o.Targets {
		e.hosts = append(e.hosts, &host{Target: target})
	}
	if o.New != nil {
		if err := e.loadCreation(ctx); err != nil {
			return nil, err
		}
	}
	defer e.close()

	err := e.run(ctx)
	return e.result(), err
}

func (e *enrollment) run(ctx context.Context) error {
	if err := e.check(ctx); err != nil {
		return err
	}
	if len(e.remaining()) == 0 || e.lacksPlannedVoter() || e.DryRun {
		return nil
	}
	if failed := e.result().In(Failed); len(failed) > 0 {
		e.Observer.Note("continuing without " + nodeset.Fold(failed) + ", which failed the checks")
	}

	if e.OpenFirewall {
		if err := e.openFirewalls(ctx); err != nil {
			return err
		}
		if e.lacksPlannedVoter() {
			return nil
		}
	}
	if !e.fleetExists() {
		if err := e.createFleet(ctx); err != nil {
			return err
		}
	}
	if err := e.joinAll(ctx); err != nil {
		return err
	}
	if err := e.updateLabels(ctx); err != nil {
		return err
	}
	if e.New != nil {
		if err := e.addVoters(ctx); err != nil {
			return err
		}
	}
	if err := e.runTestCommand(ctx); err != nil {
		return err
	}
	return e.otherVotersErr
}

// openFirewalls opens fleet's port, and then checks the routes that this may have changed.
func (e *enrollment) openFirewalls(ctx context.Context) error {
	if err := e.forEach(ctx, "opening the firewall of", e.where((*host).hasFirewall), openFirewall); err != nil {
		return err
	}
	if !e.routesUnchecked {
		return nil
	}
	return e.checkRoutes(ctx, nil)
}

func (e *enrollment) fleetExists() bool { return e.creation == nil || e.creation.finished }

// remaining returns the hosts that have not failed.
func (e *enrollment) remaining() []*host {
	return slices.DeleteFunc(slices.Clone(e.hosts), (*host).failed)
}

// where returns the remaining hosts that meet a condition.
func (e *enrollment) where(condition func(*host) bool) []*host {
	return slices.DeleteFunc(e.remaining(), func(h *host) bool { return !condition(h) })
}

// A hostStep does something on one host.
type hostStep func(context.Context, *host) error

// forEach runs a step on several hosts at once, and records each failure in its host. It returns
// an error only if ctx ends.
func (e *enrollment) forEach(ctx context.Context, name string, hosts []*host, step hostStep) error {
	if len(hosts) == 0 {
		return nil
	}
	e.Observer.Progress(name, 0, len(hosts))

	slots := make(chan struct{}, e.Concurrency)
	finished := make(chan struct{})
	for _, h := range hosts {
		go func() {
			slots <- struct{}{}
			err := step(ctx, h)
			if err != nil {
				sleep.For(ctx, interruptDelay)
			}
			if ctx.Err() == nil { // an interruption is not the host's fault
				h.Err = err
			}
			<-slots
			finished <- struct{}{}
		}()
	}

	for done := 1; done <= len(hosts); done++ {
		<-finished
		e.Observer.Progress(name, done, len(hosts))
	}
	return context.Cause(ctx)
}

func (e *enrollment) close() {
	if e.api != nil {
		e.api.Close()
	}

	var wg sync.WaitGroup
	for _, h := range e.hosts {
		if h.shell != nil {
			wg.Go(h.shell.Close)
		}
	}
	wg.Wait()
}
