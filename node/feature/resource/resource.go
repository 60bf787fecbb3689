// Package resource implements the idempotent actions: files, packages, services, accounts,
// kernel settings, cron jobs, ports and domain joins.
//
// Each compares the host with its inputs, and changes only what differs. Comparing happens in
// the agent, so a run that changes nothing is cheap. Programs that change the host are started
// like those of any step. After a change the action compares again, and fails unless the host
// has reached the state.
//
// This package only connects the actions to a host. They are in the packages files, ospackages,
// services, accounts, sysctl, ports and domainjoin below it. They share converge, which runs a step,
// guard, which rolls changes back, and safefile, which opens paths that other users control.
package resource

import (
	"context"
	"errors"
	"fmt"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/feature/resource/accounts"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/domainjoin"
	"fleet/node/feature/resource/files"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/ospackages"
	"fleet/node/feature/resource/ports"
	"fleet/node/feature/resource/services"
	"fleet/node/feature/resource/sysctl"
	"fleet/node/spec/actions"
)

// Host is the host that the actions change.
type Host interface {
	File(name string) string
}

// Member is a Host that belongs to a fleet. The guard verifies connectivity only on such hosts.
type Member interface {
	Host
	guard.Member
	Address() string
}

// system is how the actions reach the operating system.
type system struct {
	path     []string // where programs are looked up
	proc     string   // has a directory for each process
	services services.Manager
	accounts accounts.Database
	sysctl   sysctl.Paths
	firewall ports.WindowsFirewall
	domain   domainjoin.Action
	waits    files.Waits
}

func localSystem() system {
	return system{
		path:     converge.SystemPath(),
		proc:     "/proc",
		services: services.SystemManager(),
		accounts: accounts.SystemDatabase(),
		sysctl:   sysctl.SystemPaths(),
		firewall: ports.SystemFirewall(),
		domain:   domainjoin.SystemAction(),
		waits:    files.DefaultWaits(),
	}
}

// Part provides the resource actions as command plugins. They share one rollback guard.
type Part struct {
	host  converge.Host
	guard *guard.Guard
	proc  string // as in system

	files    files.Actions
	packages ospackages.Action
	services services.Manager
	accounts accounts.Database
	sysctl   sysctl.Action
	ports    ports.Action
	domain   domainjoin.Action
}

// New returns the Part for host.
func New(host Host) *Part { return newPart(host, localSystem()) }

func newPart(host Host, sys system) *Part {
	address := func() string { return "" }
	member, inFleet := host.(Member)
	if inFleet {
		address = member.Address
	}

	p := &Part{
		host:     converge.Host{File: host.File, Address: address, Path: sys.path},
		proc:     sys.proc,
		services: sys.services,
		accounts: sys.accounts,
		ports:    ports.Action{Windows: sys.firewall},
		domain:   sys.domain,
	}

	// The guard reverts a change through the action that made it.
	p.guard = guard.New(p.host, member, guard.Restorers{
		File:     files.Restore,
		Firewall: p.ports.SetWindowsRules,
		Daemon:   p.services.RestartDaemon,
		Table:    ports.RestoreTable,
	})

	p.ports.Guard = p.guard
	p.sysctl = sysctl.Action{Guard: p.guard, Paths: sys.sysctl, SystemdRuns: p.services.SystemdRuns}
	p.files = files.Actions{
		Host:     p.host,
		Guard:    p.guard,
		Services: &p.services,
		Accounts: p.accounts,
		Waits:    sys.waits,
	}
	return p
}

// WithValues sets the sources of template values, and returns p.
func (p *Part) WithValues(v files.Values) *Part {
	p.files.Values = v
	return p
}

// WithSnapshots lets fleet:package use package snapshots, and returns p.
func (p *Part) WithSnapshots(snapshots *patch.Part) *Part {
	p.packages.Snapshots = snapshots
	return p
}

// Run recovers from a change that a crash interrupted, and then waits until ctx is done.
func (p *Part) Run(ctx context.Context) error {
	p.guard.Recover(ctx)
	<-ctx.Done()
	return nil
}

// Plugins returns the actions.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{
		document.ActionPackage:    plugin{p, p.packages.Ensure},
		document.ActionService:    plugin{p, p.services.Ensure},
		document.ActionFile:       plugin{part: p},
		document.ActionLine:       plugin{part: p},
		document.ActionBlock:      plugin{part: p},
		document.ActionTree:       plugin{part: p},
		document.ActionUser:       plugin{p, p.accounts.EnsureUser},
		document.ActionPort:       plugin{p, p.ports.Ensure},
		document.ActionDomainJoin: plugin{p, p.domain.Ensure},
		document.ActionCron:       plugin{part: p},
		"fleet:group":             plugin{p, p.accounts.EnsureGroup},
		"fleet:sysctl":            plugin{p, p.sysctl.Ensure},
	}
}

type plugin struct {
	part   *Part
	ensure converge.Action // nil for the file actions and fleet:cron, which run in transactions
}

// Run implements runcmd.Plugin.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	// The step may already have run, as part of an earlier step's transaction.
	if early, ok := t.Siblings.Results[t.Step]; ok {
		fmt.Fprint(t.Stdout, early.Stdout)
		return early.Outcome
	}

	if actions.All[t.Step.Action].ChangesFiles() {
		return p.part.files.Run(ctx, t)
	}
	return converge.RunLimited(ctx, t, []*document.Step{t.Step}, func(ctx context.Context) error {
		if t.Step.Repeats() {
			return p.runItems(ctx, t)
		}
		return p.runOne(ctx, t)
	})
}

// runItems runs a step once for each of its items. It continues after a failure, so that one
// account that cannot be removed does not keep the others.
func (p plugin) runItems(ctx context.Context, t *runcmd.Task) error {
	items, err := t.Step.Items()
	if err != nil {
		return err
	}

	var failures []error
	for i, item := range items {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := p.runOne(ctx, t.ForItem(i, item)); err != nil {
			// Not wrapped: one item that is skipped must not make the whole step count as skipped.
			failures = append(failures, fmt.Errorf("item %d: %s", i+1, err.Error()))
		}
	}
	return errors.Join(failures...)
}

func (p plugin) runOne(ctx context.Context, t *runcmd.Task) error {
	s := &converge.Step{Task: t, Host: p.part.host}
	switch t.Step.Action {
	case document.ActionCron:
		return p.part.ensureCron(ctx, s)
	case document.ActionDomainJoin:
		if err := domainjoin.SkipUnsupported(s); err != nil {
			return err
		}
	}
	return s.Converge(ctx, p.ensure)
}
