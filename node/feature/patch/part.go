package patch

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/drain"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
	"fleet/node/system/process"
)

// Host is the interface to the node that is patched.
type Host interface {
	pkgshare.Host
	Pending(command fleet.CommandID) (waiting string, pending bool)
	File(name string) string
	Log(component string) *slog.Logger
}

// Part is the agent's background work for patching. It completes installations that a crash
// interrupted, and reports patch state in the inventory.
type Part struct {
	// Listen serves a snapshot to a worker. A simulation, which cannot use sockets, replaces it.
	Listen func(socket string, serve pkgshare.Serve) (stop func() error, err error)

	// Pins returns the packages that the host's associations keep at one version. It may be nil.
	Pins func() []patchspec.Pin

	host      Host
	restarts  bool
	root      string // see pkgtool.Tools.Root
	inventory *inventory.Inventory
	share     *pkgshare.Agent
	files     *filestore.Store
	drains    *drain.Part

	supportWarnings atomic.Pointer[[]fleet.Warning]
}

// New returns the Part for h. restarts allows a step to reboot the host. root is empty, except in
// tests, where it is a directory with the host's package manager and its files.
func New(h Host, i *inventory.Inventory, files *filestore.Store, drains *drain.Part, restarts bool, root string) *Part {
	p := &Part{Listen: pkgshare.Listen, host: h, restarts: restarts, root: root, inventory: i, files: files, drains: drains}
	drains.Follow(p.followHolds)
	drains.Damage = func(ctx context.Context) (string, error) {
		defer p.refreshInventory()
		return remainingDamage(ctx, &pkgtool.Tools{Log: io.Discard, Root: root}, p.dir())
	}
	p.share = pkgshare.NewAgent(h, newShareServer(pkgtool.Tools{Root: root}))

	i.Add(summary{p, &packageWatch{tools: &pkgtool.Tools{Log: io.Discard, Root: root, MacOS: runtime.GOOS == "darwin"}}})
	i.Add(compliance{p})
	i.Add(changes{p})

	// No script of an owner runs yet, unless a worker has outlived the last agent. That has done this itself.
	if s, err := Load(p.dir()); err == nil && !lockHeld(p.dir()) {
		if err := s.adoptOldRun(context.Background(), drains.Holds); err != nil {
			h.Log("patch").Warn("failed to record whether the host is in service", "err", err)
		}
	}
	return p
}

// DirName is the folder in the data directory that has the patch lock and state.
const DirName = "patch"

func (p *Part) dir() string { return p.host.File(DirName) }

// Plugins returns the plugins for the patch actions.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{
		patchspec.Action:                plugin{p},
		definition.PatchActionV2:        plugin{p},
		definition.PatchActionV3:        plugin{p},
		document.ActionDrainAndReboot:   plugin{p},
		document.ActionDescribePackages: runcmd.RootAction(p.describeStep),
		document.ActionCreateSnapshot:   runcmd.RootAction(p.createSnapshot),
	}
}

// Answer serves packages to other hosts, and this host's state to the leader.
func (p *Part) Answer(s *rpc.Server) {
	p.share.Answer(s)
	rpc.MethodPatchState.Handle(s, rpc.IgnorePeer(p.answerState))
}

// openInstallCommand returns the command whose installation is open and will continue, or "".
func (p *Part) openInstallCommand() fleet.CommandID {
	s, err := Load(p.dir())
	if err != nil || s.Open == nil {
		return ""
	}

	command := fleet.CommandID(s.Open.Order.Command)
	if _, pending := p.host.Pending(command); !pending {
		return ""
	}
	return command
}

// ownTime is how long Windows Update may continue after its command was stopped.
const ownTime = 5 * time.Minute

// Run returns the host to service if the command that drained it ended without doing so. It
// also keeps the warning about the end of support current.
func (p *Part) Run(ctx context.Context) error {
	log := p.host.Log("patch")
	pause := time.Minute
	if runtime.GOOS == "windows" {
		pause = ownTime
	}

	p.updateSupportWarnings()
	if err := blockEarlierHolds(ctx, &pkgtool.Tools{Log: io.Discard, Root: p.root}, p.dir()); err != nil {
		log.Warn("failed to keep other tools from installing undone versions; the next scan tries again", "err", err)
	}

	var closed time.Time // the mtime of a state file with nothing to finish
	for sleep.For(ctx, pause) {
		p.updateSupportWarnings()

		info, err := os.Stat(statePath(p.dir()))
		if err != nil || info.ModTime().Equal(closed) {
			continue
		}
		recent := time.Since(info.ModTime()) < pause
		if recent || lockHeld(p.dir()) || p.openInstallCommand() != "" {
			continue // its command may still finish it
		}

		s, err := Load(p.dir())
		if err != nil {
			log.Warn("failed to read the patch state", "err", err)
			continue
		}
		if s.Open == nil {
			closed = info.ModTime()
			continue
		}

		log.Warn("finishing an interrupted patch installation", "command", s.Open.Order.Command)
		if err := p.finish(ctx); err != nil {
			log.Warn("failed to finish an interrupted patch installation", "err", err)
		}
	}
	return nil
}

// finish completes the open installation in a separate process.
func (p *Part) finish(ctx context.Context) error {
	path := filepath.Join(p.dir(), "finish.json")
	withdrawn, err := p.drains.Withdrawn(ctx, "")
	if err != nil {
		return err
	}
	b, err := json.Marshal(Order{Operation: patchspec.Finish, Self: p.host.ID(), Dir: p.dir(), Root: p.root, Withdrawn: withdrawn})
	if err != nil {
		return err
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		return err
	}

	program, err := ownBinary()
	if err != nil {
		return err
	}
	spec := process.Spec{
		Args:        []string{program, WorkCommand, path},
		Stdout:      io.Discard,
		Stderr:      io.Discard,
		Timeout:     ownTime + scriptTime,
		StopsItself: true,
	}
	if runtime.GOOS == "windows" { // allow longer: an update search runs first, and the timeout kills the worker
		spec.Env = os.Environ()
		spec.Timeout = time.Hour
	}

	_, err = process.Run(ctx, spec)
	p.recoverHolds(ctx)
	p.refreshInventory()
	return err
}

func ownBinary() (string, error) {
	program, err := os.Executable()
	return strings.TrimSuffix(program, " (deleted)"), err // an upgrade may have replaced the binary
}

// refreshInventory refreshes the inventory types and the warnings that patching affects.
func (p *Part) refreshInventory() {
	p.updateSupportWarnings()

	// The packages are reported with the result, because --like reads both.
	p.inventory.Refresh("AWS:Application", summary{}.Type(), compliance{}.Type(), changes{}.Type())
}
