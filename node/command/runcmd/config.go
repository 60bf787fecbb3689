package runcmd

// This file has the settings and dependencies of a Runner, and their defaults.

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/actions"
	"fleet/node/system/blob"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// Defaults of a Config.
const (
	DefaultMaxParallel = 5 // same as SSM Agent
	DefaultMaxQueue    = 200
	DefaultStreamCap   = 10 << 20 // bytes
)

// Clock provides fleet time. FleetTime returns false unless enough voters have reported the
// time recently.
type Clock interface {
	FleetTime() (time.Time, bool)
}

// Report sends a result to the voters: first the blobs, then the result with its details. It
// returns the log index of the result. It is retried until it succeeds or fails permanently,
// so it must be idempotent.
type Report func(ctx context.Context, result, detail []byte, blobs []fleet.Digest) (index uint64, err error)

// Config configures a Runner. Fields without a default are required.
type Config struct {
	Self    fleet.NodeID
	Fleet   fleet.ID
	Key     identity.PrivateKey // agent key: signs results
	Journal *journal.Journal
	Blobs   *blob.Store

	// Dir holds the per-command directories, which have mode 0700 and are removed afterwards. It
	// is created if missing. Users that commands run as must be able to traverse its parents.
	Dir string

	// Cgroups creates a control group for each command, with the applicable Limits. If nil, none
	// are created.
	Cgroups *process.Cgroups
	Limits  process.Limits

	// Outlive keeps commands running when the agent exits, for the next agent to resume. The
	// binary must implement process.KeeperCommand.
	Outlive bool

	// Restart allows a step to reboot the host. It is off when the agent does not own the machine,
	// as in tests or with several agents on one machine.
	Restart bool
	// Guard can delay or forbid each reboot. It may be nil.
	Guard RebootGuard

	// Space returns an error if the disk is too full to start a command. It may be nil.
	Space func() error

	// Reserve lets some work start although Space fails. It may be nil.
	Reserve Reserve

	// Secret returns a secret parameter that a grant lets this host read. If nil, secrets are unavailable.
	Secret func(ctx context.Context, name string, version uint32) (string, error)

	// WatchSecrets calls add with the secrets that grants let an account read: at once, and before any
	// reader gets a newer one, until stop is called. It may be nil.
	WatchSecrets func(account process.Account, add func(secrets ...[]byte)) (stop func())

	// InputKey returns the key of a command's sealed input. If nil, commands with such input fail.
	InputKey func(ctx context.Context, command fleet.CommandID) ([]byte, error)

	// Rollout is called before the command of an association's rollout runs, and may wait for a
	// local run. mark is the value of the document.Association parameter. Rollout is optional, and
	// may return nil.
	Rollout func(ctx context.Context, t *ticket.Ticket, mark []string, parameters map[string][]string) *Observer

	// Release replaces the steps of a command that has the parameter document.ReleaseDrain. It may be nil.
	Release func(ctx context.Context, association string) Outcome

	// Personal provides personal accounts. If it is nil, sessions that need one are refused.
	Personal PersonalAccounts

	Trust  func() *identity.Trust // returns the newest trust.json
	Clock  Clock
	Report Report

	Plugins  Plugins                                                     // default: StandardPlugins
	Starter  process.Starter                                             // default: process.Run
	Kill     func(ctx context.Context, id process.Identity) (int, error) // default: Cgroups.KillLeftover
	KillStep func(ctx context.Context, id process.Identity) (int, error) // default: Kill if set, else Cgroups.KillInterrupted
	Boot     func() (string, error)                                      // default: process.BootID
	Account  func(name string) (process.Account, error)                  // default: process.LookupUser
	Now      func() time.Time                                            // this host's clock; default: time.Now
	Logger   *slog.Logger                                                // default: none

	MaxParallel int   // concurrent commands, at most 64, plus one for each operator with none running
	MaxQueue    int   // maximum queued commands
	StreamCap   int64 // bytes stored per output stream of a step
}

func (c Config) withDefaults() Config {
	if c.Plugins == nil {
		c.Plugins = StandardPlugins()
	}
	if c.Starter == nil {
		c.Starter = process.Run
	}
	if c.KillStep == nil {
		c.KillStep = c.Kill
	}
	if c.KillStep == nil {
		c.KillStep = c.Cgroups.KillInterrupted
	}
	if c.Kill == nil {
		c.Kill = c.Cgroups.KillLeftover
	}
	if c.Boot == nil {
		c.Boot = process.BootID
	}
	if c.Account == nil {
		c.Account = process.LookupUser
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	c.MaxParallel = cmp.Or(c.MaxParallel, DefaultMaxParallel)
	c.MaxQueue = cmp.Or(c.MaxQueue, DefaultMaxQueue)
	c.StreamCap = cmp.Or(c.StreamCap, DefaultStreamCap)
	return c
}

// StandardPlugins returns the built-in plugins for this platform.
func StandardPlugins() Plugins {
	p := Plugins{
		ActionShell:                     Shell{},
		ActionPowerShell:                PowerShell{},
		ActionScript:                    Script{},
		document.ActionDownload:         Download{},
		document.ActionDownloadScripts:  Download{},
		document.ActionDownloadedScript: downloadedScript{},
		document.ActionApplications:     msiInstaller{},
		document.ActionPowerShellModule: moduleInstaller{},
		document.ActionDefaults:         stepDefaults{},
		"aws:updateSsmAgent":            noAgentUpdate{},
		"aws:updateAgent":               noAgentUpdate{},
	}

	// Nested documents share the map, so they also get the plugins that a caller adds to it.
	p[document.ActionDocument] = Documents{p}
	p[document.ActionRemoteDocument] = Documents{p}

	for name, action := range actions.All {
		if action.On(runtime.GOOS) == actions.Skipped {
			p[name] = nil
		}
	}
	return p
}
