package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/protocol/bootstrap"
	"fleet/node/system/config"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// Removal is a planned uninstallation.
//
// Removing a voter is dangerous, because the fleet needs a majority of its voters to accept changes.
// But a machine can also have a voter's data without being that voter: it may be a clone of its
// disk, or the voter may have been restored elsewhere. Several fields tell those cases apart.
type Removal struct {
	Manager service.Manager // nil if the host has none
	Status  service.Status
	Paths   []string // files that the service manager removes
	socket  string   // where a running agent listens
	dataDir string
	Listen  string // the agent's configured address

	configuredDataDir string

	Commands int             // commands that are running, even if the agent is not
	Warnings []fleet.Warning // about what the removal exposes

	// The host's place in its fleet.
	Host       *enrollment.Fleet // nil if the host is not enrolled
	Left       bool              // the host has left its fleet or was removed from it
	Moved      bool              // the data was copied from another machine, which may still use this identity
	Superseded bool              // this identity was restored on another machine, which votes with it
	Voter      bool
	Others     int // voters besides this host

	// What a purge deletes, and what it leaves behind.
	Data    string   // directory to be purged; "" keeps it
	Kept    []string // the entries in Data that fleet did not create
	Mounted []string // after Apply, fleet's entries that remain because of a mount
	Config  string   // file to be removed; "" keeps it
	Record  string   // the record of "fleet enroll", if the host has one
	Holds   []string // files that keep the package manager from installing undone versions
}

// PlanRemoval finds what to remove: the service, and with purge also the data and
// the configuration. manager may be nil. sources.File defaults to the service's file.
func PlanRemoval(ctx context.Context, manager service.Manager, sources config.Sources, purge bool) (_ *Removal, err error) {
	r := &Removal{Manager: manager}
	if manager != nil {
		r.Status, err = manager.Status(ctx)
		if err != nil {
			return nil, err
		}
		r.Paths, err = manager.Removes(ctx)
		if err != nil {
			return nil, err
		}
	}

	sources.File = cmp.Or(sources.File, r.Status.Config, config.DefaultFile)
	cfg, err := config.Load(sources)
	if err != nil {
		return nil, err
	}
	r.socket, r.Listen, r.configuredDataDir = cfg.Socket, cfg.Listen, cfg.DataDir
	if err := r.inspectDataDir(cfg.DataDir); err != nil {
		return nil, err
	}
	if r.Host != nil {
		r.dataDir = cfg.DataDir
		r.Commands = len(r.runningCommands())
		r.Warnings = ClosedPortWarnings(cfg.DataDir)
	}
	if !purge {
		return r, nil
	}

	// A directory without an enrolled host may not be fleet's, so it is never purged.
	if r.Host != nil {
		r.Data = cfg.DataDir
		r.Holds = pkgmanager.BlockFiles(new(pkgtool.Tools))
		_, r.Kept, err = enrollment.Contents(r.Data)
		if err != nil {
			return nil, err
		}
	}
	if _, err := os.Stat(sources.File); err == nil {
		r.Config = sources.File

		// The file may be in the data directory, where it must not be reported as kept.
		r.Kept = slices.DeleteFunc(r.Kept, func(name string) bool { return filepath.Join(r.Data, name) == r.Config })
	}

	// The record describes the host of the default configuration, not a second agent.
	if _, err := os.Stat(bootstrap.RecordFile); err == nil && sources.File == config.DefaultFile {
		r.Record = bootstrap.RecordFile
	}
	return r, nil
}

// IncludeUnfinishedJoin extends a purge to a data directory that fleet created without enrolling the host.
func (r *Removal) IncludeUnfinishedJoin() (err error) {
	if r.Data != "" {
		return nil
	}
	if _, err := os.Stat(filepath.Join(r.configuredDataDir, "FORMAT")); err != nil {
		return nil // it may not be fleet's
	}
	r.Data = r.configuredDataDir
	_, r.Kept, err = enrollment.Contents(r.Data)
	return err
}

// FirewallRules returns the rules that "fleet enroll" has added. A removal does not change them.
func (r *Removal) FirewallRules() []bootstrap.FirewallRule {
	if r.Record == "" {
		return nil
	}
	content, _ := bounded.ReadFile(r.Record, bootstrap.MaxRecord) // a damaged record lists nothing
	record, _ := bootstrap.ParseRecord(string(content))
	return record.Firewall
}

// runningCommands returns the keepers of this host's commands, which outlive the agent.
func (r *Removal) runningCommands() []process.Identity {
	if r.dataDir == "" {
		return nil
	}
	return process.KeepersBelow(filepath.Join(r.dataDir, "work"))
}

// inspectDataDir reads this host's enrollment and voter status from dir.
func (r *Removal) inspectDataDir(dir string) error {
	d, host, err := enrollment.OpenDir(dir)
	if errors.Is(err, enrollment.ErrNotEnrolled) {
		return nil
	}

	// With ErrLeft, OpenDir still returns the directory and the host's former fleet.
	r.Left = errors.Is(err, enrollment.ErrLeft)
	if err != nil && !r.Left {
		return err
	}
	r.Host = host

	// The agent leaves a record when it learns that it no longer belongs to the fleet.
	gone, err := d.Gone()
	if err != nil {
		return err
	}
	r.Left = r.Left || gone != nil // the host was removed from the fleet
	r.Moved = enrollment.Moved(dir, time.Now())
	if gone != nil && gone.How == enrollment.GoneCopy {
		return nil // a clone is never the voter
	}

	trust, err := d.Trust(host.Root())
	if err != nil {
		return err
	}

	// A former voter has a record of how it lost its vote. If a recovery took that vote although
	// its identity is still a voter, another machine has replaced this one.
	retired, _ := d.Retired() // if it is unreadable, the host counts as a voter, which is safer
	r.Superseded = retired.Superseded(trust, host.Node)
	if r.Superseded {
		return nil
	}

	for _, v := range trust.Voters {
		if v.Node == host.Node {
			r.Voter = true
		} else {
			r.Others++
		}
	}
	return nil
}

// Check refuses a removal that is unsafe. With force, it permits removing a voter.
func (r *Removal) Check(ctx context.Context, force bool) error {
	if r.Voter && r.Moved && !force {
		return fleet.Errorf(fleet.Conflict, "this machine has the data of %s, a voter of fleet %s, from another machine", r.Host.NodeName, r.Host.Name).
			WithHint("if it is a clone and the original still exists, use --force; do not remove %s from the quorum", r.Host.NodeName)
	}
	if r.Voter && !force {
		text := "the fleet has no quorum and cannot accept changes or run commands"
		if r.Others > 0 {
			text = fmt.Sprintf("%d of %d voters remain, and the fleet tolerates one fewer failure", r.Others, r.Others+1)
		}
		return fleet.Errorf(fleet.Conflict, "%s is a voter of fleet %s; without it, %s", r.Host.NodeName, r.Host.Name, text).
			WithHint("remove it from the quorum first, or use --force; if it was restored on another machine, only use --force")
	}

	if r.Status.Foreign {
		return fleet.Errorf(fleet.Conflict, "fleet did not write the service file %s", r.Status.File).
			WithHint("run systemctl disable --now fleet, delete the file, and try again")
	}

	// Apply stops only the service's agent, so an agent that was started otherwise would keep running.
	if r.Status.Running {
		return nil
	}
	if _, err := client.OpenLocal(r.socket).Status(ctx); err == nil {
		return fleet.Errorf(fleet.Conflict, "an agent is running outside the service, at %s", r.socket).
			WithHint("stop it first")
	}
	return nil
}

// Apply performs the removal. Call Check first.
func (r *Removal) Apply(ctx context.Context) error {
	if r.Manager != nil {
		if err := r.Manager.Uninstall(ctx); err != nil {
			return err
		}
	}

	// With the agent stopped, no further command starts.
	if err := process.StopKeepers(ctx, r.runningCommands()); err != nil {
		return err
	}

	// The holds go before the data, without which a repeated purge would not look for them.
	for _, path := range r.Holds {
		if err := pkgtool.RemoveIfExists(path); err != nil {
			return fmt.Errorf("remove the holds on undone versions: %w", err)
		}
	}

	if r.Data != "" {
		err := enrollment.Purge(r.Data)
		if err == nil {
			// Any of fleet's entries that survive a purge are held by a mount.
			r.Mounted, _, err = enrollment.Contents(r.Data)
		}
		if err != nil {
			return fmt.Errorf("remove the data directory: %w", err)
		}
		if r.socket == config.DefaultSocket { // the service preserves that directory
			_ = syscall.Rmdir(filepath.Dir(r.socket)) // succeeds only if it is empty
		}
	}

	for _, path := range []string{r.Record, r.Config} {
		if path == "" {
			continue
		}
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the configuration: %w", err)
		}
		_ = syscall.Rmdir(filepath.Dir(path)) // succeeds only if the directory is empty
	}
	return nil
}

// DisableService stops and disables the service if it runs dataDir, and reports whether it does.
func DisableService(ctx context.Context, manager service.Manager, dataDir string) (bool, error) {
	status, err := manager.Status(ctx)
	if err != nil {
		return false, err
	}
	if dir := dataDirOf(status); dir == "" || filepath.Clean(dir) != filepath.Clean(dataDir) {
		return false, nil
	}
	return true, manager.Disable(context.WithoutCancel(ctx)) // must finish, because the host has already left the fleet
}
