// Package upgradestep upgrades a host's fleet binary. A command step downloads the new binary from
// voters or from hosts that already run it, and installs it (node/feature/upgrade). The new
// binary confirms the upgrade once it is healthy. Every host serves its own binary to the
// others.
//
// The new binary is on probation until then: if it keeps failing to start, or does not become healthy
// in time, the upgrade is rolled back. A record in the data directory carries that state across
// restarts. Begin reads it, and Upgrader.Run confirms it.
package upgradestep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/command/runcmd"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/warning"
	"fleet/node/system/blob"
	"fleet/node/system/service"
	"fleet/raftfsm/state"
)

// Config describes the agent's binary and how to upgrade it.
type Config struct {
	DataDir        string
	Path           string // path of the binary; "" for the running executable
	Version        string
	ServiceManager func() (service.UpgradeManager, error) // returns the agent's service manager; nil if it is not a service
	Signers        []fleet.PublicKey                      // keys that must all have signed a new binary
	Now            func() time.Time
	Logger         *slog.Logger
}

// Host is the host whose binary is managed.
type Host interface {
	ID() fleet.NodeID
	Fleet() fleet.ID
	Voters() []fleet.NodeID
	AnyHost() fleet.NodeID // a random other host, or "" if none is known
	RPC() *rpc.Client
	Blobs() *blob.Store

	// CommittedState returns the committed state, or nil if this host is not a quorum member.
	CommittedState() *state.Store
	// CheckPeer returns an error if this host is a quorum member and does not know the caller.
	CheckPeer(peer identity.Peer) error

	Beat()
	Ready() <-chan struct{}
	// CheckHealthy returns an error until the host is as healthy as before the upgrade. voted is whether
	// it was a quorum member then.
	CheckHealthy(ctx context.Context, voted bool) error
}

// Upgrader manages a host's fleet binary.
type Upgrader struct {
	cfg            Config
	host           Host
	log            *slog.Logger
	digest         func() (fleet.Digest, error)
	onDisk         *binaryOnDisk
	steps          atomic.Int32  // upgrade steps in progress
	serving        chan struct{} // semaphore for uploads in progress
	restart        chan struct{} // closed when the agent must exit to run a new binary
	restartOnce    sync.Once     // closes restart
	turn           sync.Mutex    // held during an upgrade
	rollbackReason string        // why the last upgrade was rolled back; "" if it was not
	quorum         bool          // the host was a quorum member before the pending upgrade

	// Unconfirmed is set while a new binary awaits confirmation. The host starts no commands until then.
	Unconfirmed atomic.Bool
}

// ownBinaryDigest returns the digest of the running executable. It is computed once, because
// one process can run many nodes.
var ownBinaryDigest = sync.OnceValues(func() (fleet.Digest, error) {
	path, err := ownBinaryPath()
	if err != nil {
		return fleet.Digest{}, err
	}
	return upgrade.DigestOf(path)
})

// ownBinaryPath returns a path to the running executable. On Linux it remains valid after the
// file is replaced.
func ownBinaryPath() (string, error) {
	if runtime.GOOS == "linux" {
		return "/proc/self/exe", nil
	}
	return os.Executable()
}

// Begin checks whether a new binary is starting. Call it before any other startup work, so
// that failed starts are counted.
func Begin(cfg Config) (*Upgrader, error) {
	p := &Upgrader{
		cfg:     cfg,
		log:     cfg.Logger.With("component", "upgrade"),
		digest:  ownBinaryDigest,
		onDisk:  newBinaryOnDisk(startedPath()),
		serving: make(chan struct{}, maxVoterUploads),
		restart: make(chan struct{}),
	}
	if cfg.Path != "" {
		p.digest = sync.OnceValues(func() (fleet.Digest, error) { return upgrade.DigestOf(cfg.Path) })
		p.onDisk = &binaryOnDisk{} // that file stands for the running image; nothing was started from it
	}
	if !upgrade.Exists(cfg.DataDir) {
		return p, nil
	}

	self, err := p.digest()
	if err != nil {
		return nil, fmt.Errorf("read the running binary: %w", err)
	}
	needsConfirm, err := upgrade.Begin(cfg.DataDir, self, cfg.Now())
	if errors.Is(err, upgrade.ErrRolledBack) {
		return nil, err
	}
	if err != nil {
		// Starting the agent matters more than the upgrade record.
		p.log.Error("failed to read or update the record of the last upgrade", "err", err)
	}
	p.Unconfirmed.Store(needsConfirm)

	if r, err := upgrade.Load(cfg.DataDir); err == nil && r != nil {
		p.quorum = r.Stage == upgrade.Pending && r.Quorum
		if r.Stage == upgrade.RolledBack {
			p.rollbackReason = r.To.Version + ": " + r.Reason
		}
	}
	return p, nil
}

// Of attaches p to its host, and returns p.
func (u *Upgrader) Of(host Host) *Upgrader {
	u.host = host
	return u
}

// Digest returns the digest of the running binary, or zero if it cannot be read.
func (u *Upgrader) Digest() fleet.Digest {
	d, err := u.digest()
	if err != nil {
		u.log.Debug("cannot read the running binary", "err", err)
		return fleet.Digest{}
	}
	return d
}

// Restart returns a channel that is closed when a new binary is installed, and the agent must
// exit to start it.
func (u *Upgrader) Restart() <-chan struct{} { return u.restart }

// confirmPoll is the interval between health checks of an unconfirmed binary.
const confirmPoll = 500 * time.Millisecond

// Run confirms a new binary once the quorum has responded, enough voters agree on the time, and, on
// a voter, the log has caught up.
func (u *Upgrader) Run(ctx context.Context) error {
	if !u.Unconfirmed.Load() {
		return nil
	}
	select {
	case <-u.host.Ready():
	case <-ctx.Done():
		return nil
	}
	self, err := u.digest()
	if err != nil {
		return err
	}

	confirmed, err := u.confirmOnceHealthy(ctx, self)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return err
	}
	if !confirmed {
		u.log.Error("the new binary became healthy too late: the upgrade was already rolled back")
		return nil
	}

	u.log.Info("the new binary is confirmed", "version", u.cfg.Version)
	if err := upgrade.RelinkCopies(u.cfg.DataDir); err != nil {
		u.log.Warn("failed to update the fleet binary on PATH", "err", err)
	}
	u.Unconfirmed.Store(false)
	u.host.Beat() // a root key change may be waiting for the upgrade to be confirmed
	return nil
}

// oldFleetGrace is how long the fleet may seem too old for a new binary. A voter that is still replaying
// its log reports an earlier feature level.
const oldFleetGrace = 10 * time.Second

// confirmOnceHealthy repeats confirmIfHealthy until it has a result. If the fleet is too old, it rolls
// back itself, because the guard would record only a timeout. The error then stops the agent.
func (u *Upgrader) confirmOnceHealthy(ctx context.Context, self fleet.Digest) (confirmed bool, _ error) {
	lastError, since := "", time.Now()
	for {
		inTime, err := u.confirmIfHealthy(ctx, self)
		if err == nil {
			return inTime, nil
		}

		if msg := err.Error(); msg != lastError {
			u.log.Info("the new binary is not confirmed yet", "err", err)
			lastError, since = msg, time.Now()
		}
		if fleet.FleetTooOld.In(err) && time.Since(since) >= oldFleetGrace {
			return false, upgrade.Abandon(u.cfg.DataDir, self, u.cfg.Now(), lastError)
		}
		if !sleep.For(ctx, confirmPoll) {
			return false, context.Cause(ctx)
		}
	}
}

// confirmIfHealthy makes one attempt to confirm the running binary. It returns false and no
// error if the upgrade was already rolled back.
func (u *Upgrader) confirmIfHealthy(ctx context.Context, self fleet.Digest) (bool, error) {
	if err := u.host.CheckHealthy(ctx, u.quorum); err != nil {
		return false, err
	}
	return upgrade.Confirm(u.cfg.DataDir, self, u.cfg.Now())
}

// Plugins returns the plugin for the upgrade action.
func (u *Upgrader) Plugins() runcmd.Plugins { return runcmd.Plugins{upgradeorder.Action: plugin{u}} }

type plugin struct{ *Upgrader }

// Run replaces this host's binary.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	fail := func(err error) runcmd.Outcome {
		reason := err.Error()
		if hint := fleet.HintOf(err); hint != "" {
			reason += " (" + hint + ")"
		}
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: reason}
	}

	if !t.Account.Own {
		return fail(fleet.Errorf(fleet.Invalid, "an upgrade must run as the agent's own account, not as another user"))
	}
	o, err := upgradeorder.ParseInputs(t.Step.Inputs)
	if err != nil {
		return fail(err)
	}
	self, err := p.digest()
	if err != nil {
		return fail(fmt.Errorf("read the running binary: %w", err))
	}

	manager := p.cfg.ServiceManager
	if manager == nil {
		manager = func() (service.UpgradeManager, error) {
			return nil, fleet.Errorf(fleet.Unavailable, "this agent is not running as a service")
		}
	}

	p.steps.Add(1)
	defer p.steps.Add(-1)

	step := upgrade.Step{
		Command:  t.Command,
		Attempt:  t.Attempt,
		Fleet:    p.host.Fleet(),
		Self:     self,
		Version:  p.cfg.Version,
		Platform: upgradeorder.ThisPlatform(),
		PID:      os.Getpid(),
		Started:  p.onDisk.path,
		Replaced: p.onDisk.differsFrom(p.digest),
		DataDir:  p.cfg.DataDir,
		Format:   enrollment.Format,
		Signers:  p.cfg.Signers,
		Manager:  manager,
		Fetch:    p.fetch,
		Turn:     &p.turn,
		Alone:    t.Exclusive,
		Restart:  func() { p.restartOnce.Do(func() { close(p.restart) }) },
		Now:      p.cfg.Now,
		Log:      p.log,
		Out:      t.Stdout,
	}
	if store := p.host.CommittedState(); store != nil {
		step.Quorum = true
		step.Level = store.Features()
	}

	switch err := step.Run(ctx, o); {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case ctx.Err() != nil:
		const noExitCode = -1
		return runcmd.StoppedOutcome(ctx, noExitCode)
	default:
		return fail(err)
	}
}

// Warnings reports that this host's last upgrade was rolled back, or that something has replaced its binary.
func (u *Upgrader) Warnings() (warnings []fleet.Warning) {
	if u.rollbackReason != "" { // it is read only at startup, when the outcome is already final
		warnings = append(warnings, warning.UpgradeWentBack.With(u.rollbackReason))
	}

	// The file is checked first, because an upgrade can begin in between.
	if u.onDisk.differsFrom(u.digest) && !u.isUpgrading() {
		warnings = append(warnings, warning.BinaryReplaced.With(u.onDisk.path, u.cfg.Version))
	}
	return warnings
}

// isUpgrading reports whether an upgrade or its rollback may have replaced the binary.
func (u *Upgrader) isUpgrading() bool {
	select {
	case <-u.restart:
		return true
	default:
		return u.steps.Load() > 0 || u.Unconfirmed.Load()
	}
}
