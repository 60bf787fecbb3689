// Package upgradestep upgrades a host's fleet binary. A command step downloads the new binary from
// voters or from hosts that already run it, and installs it (node/feature/upgrade). The new
// binary confirms the upgrade once it is healthy. Every host serves its own binary to the
// others.
//
// The new binary is on probation until then: if it keeps failing to start, or does not become healthy
// in time, the upgrade is rolled back. A record in the data directory carries that state across
// restarts. Begin reads it, and Program.Run confirms it.
package upgradestep

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/command/runcmd"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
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

// Program manages a host's fleet binary.
type Program struct {
	cfg            Config
	host           Host
	log            *slog.Logger
	digest         func() (fleet.Digest, error)
	serving        chan struct{} // semaphore for uploads in progress
	restart        chan struct{} // closed when the agent must exit to run a new binary
	restartOnce    sync.Once     // closes restart
	turn           sync.Mutex    // held during an upgrade
	rollbackReason string        // why the last upgrade was rolled back; "" if it was not
	quorum         bool          // the host was a quorum member before the pending upgrade

	// Unconfirmed is set while a new binary awaits confirmation. The host starts no commands until then.
	Unconfirmed atomic.Bool
}

// Limits on concurrent uploads. Voters allow more, because at first only they have a new binary.
const (
	maxHostUploads  = 4
	maxVoterUploads = 12
)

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
func Begin(cfg Config) (*Program, error) {
	p := &Program{
		cfg:     cfg,
		log:     cfg.Logger.With("component", "upgrade"),
		digest:  ownBinaryDigest,
		serving: make(chan struct{}, maxVoterUploads),
		restart: make(chan struct{}),
	}
	if cfg.Path != "" {
		p.digest = sync.OnceValues(func() (fleet.Digest, error) { return upgrade.DigestOf(cfg.Path) })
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
func (p *Program) Of(host Host) *Program {
	p.host = host
	return p
}

// Digest returns the digest of the running binary, or zero if it cannot be read.
func (p *Program) Digest() fleet.Digest {
	d, err := p.digest()
	if err != nil {
		p.log.Debug("cannot read the running binary", "err", err)
		return fleet.Digest{}
	}
	return d
}

// Restart returns a channel that is closed when a new binary is installed, and the agent must
// exit to start it.
func (p *Program) Restart() <-chan struct{} { return p.restart }

// confirmPoll is the interval between health checks of an unconfirmed binary.
const confirmPoll = 500 * time.Millisecond

// Run confirms a new binary once the quorum has responded, k voters agree on the time, and, on
// a voter, the log has caught up.
func (p *Program) Run(ctx context.Context) error {
	if !p.Unconfirmed.Load() {
		return nil
	}
	select {
	case <-p.host.Ready():
	case <-ctx.Done():
		return nil
	}
	self, err := p.digest()
	if err != nil {
		return err
	}

	var confirmed bool
	lastError := ""
	for {
		confirmed, err = p.confirmIfHealthy(ctx, self)
		if err == nil {
			break
		}

		if msg := err.Error(); msg != lastError {
			p.log.Info("the new binary is not confirmed yet", "err", err)
			lastError = msg
		}
		if !sleep.For(ctx, confirmPoll) {
			return nil
		}
	}
	if !confirmed {
		p.log.Error("the new binary became healthy too late: the upgrade was already rolled back")
		return nil
	}

	p.log.Info("the new binary is confirmed", "version", p.cfg.Version)
	if err := upgrade.RelinkCopies(p.cfg.DataDir); err != nil {
		p.log.Warn("failed to update the fleet binary on PATH", "err", err)
	}
	p.Unconfirmed.Store(false)
	p.host.Beat() // a root key change may be waiting for the upgrade to be confirmed
	return nil
}

// confirmIfHealthy makes one attempt to confirm the running binary. It returns false and no
// error if the upgrade was already rolled back.
func (p *Program) confirmIfHealthy(ctx context.Context, self fleet.Digest) (bool, error) {
	if err := p.host.CheckHealthy(ctx, p.quorum); err != nil {
		return false, err
	}
	return upgrade.Confirm(p.cfg.DataDir, self, p.cfg.Now())
}

// Plugins returns the plugin for the upgrade action.
func (p *Program) Plugins() runcmd.Plugins { return runcmd.Plugins{upgradeorder.Action: plugin{p}} }

type plugin struct{ *Program }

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

	step := upgrade.Step{
		Command:  t.Command,
		Attempt:  t.Attempt,
		Fleet:    p.host.Fleet(),
		Self:     self,
		Version:  p.cfg.Version,
		Platform: upgradeorder.ThisPlatform(),
		PID:      os.Getpid(),
		DataDir:  p.cfg.DataDir,
		Format:   enrollment.Format,
		Signers:  p.cfg.Signers,
		Quorum:   p.host.CommittedState() != nil,
		Manager:  manager,
		Fetch:    p.fetch,
		Turn:     &p.turn,
		Alone:    t.Exclusive,
		Restart:  func() { p.restartOnce.Do(func() { close(p.restart) }) },
		Now:      p.cfg.Now,
		Log:      p.log,
		Out:      t.Stdout,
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

// Limits of a download. Each is extended by fleet.BinaryTime, the time that the transfer takes at
// the lowest supported rate.
const (
	fetchRounds = 40               // passes over the sources
	fetchTime   = 15 * time.Minute // for all rounds together
	hostGrace   = 20 * time.Second // for one attempt with an ordinary host
	voterGrace  = 10 * time.Minute // for one attempt with a voter
)

// maxPause is the longest wait between two rounds of a download.
const maxPause = 20 * time.Second

// fetch downloads a binary from hosts that may already run it, or else from the voters. It
// retries with backoff: in a large fleet all sources are busy at first, but each upgraded host
// becomes a source.
func (p *Program) fetch(ctx context.Context, o upgradeorder.Order, want upgradeorder.Program, consume func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTime+fleet.BinaryTime(want.Size))
	defer cancel()

	last := map[fleet.NodeID]error{}
	rounds := fetchRounds + int(fleet.BinaryTime(want.Size)/maxPause)
	for round := range rounds {
		for _, target := range p.sources(o) {
			err := p.fetchFrom(ctx, target, want, consume)
			if err == nil {
				p.log.Info("downloaded the new binary", "peer", target.Node, "sha256", want.Digest)
				return nil
			}
			if upgrade.IsDiskError(err) {
				return err
			}
			last[target.Node] = err
			p.log.Debug("failed to download the new binary", "peer", target.Node, "err", err)
		}

		// Add jitter, so that hosts do not retry together.
		pause := min(time.Duration(round+1)*time.Second, maxPause)
		if !sleep.For(ctx, pause/2+rand.N(pause/2)) {
			break
		}
	}

	// Report only the voters' errors. Other hosts are expected to fail until they have upgraded.
	var failures []error
	for _, v := range p.host.Voters() {
		if err := last[v]; err != nil {
			failures = append(failures, err)
		}
	}
	return fleet.Errorf(fleet.Unavailable, "cannot download the binary from any host: %w", errors.Join(failures...))
}

// candidateHosts picks a few other hosts that may already run the new binary: up to two of those
// that the order names, and one from the whole fleet. The choice is random, to spread the load.
func (p *Program) candidateHosts(o upgradeorder.Order, voters []fleet.NodeID) []fleet.NodeID {
	const maxNamed = 2
	hosts := p.shuffleOthers(slices.Clone(o.Sources))
	hosts = hosts[:min(len(hosts), maxNamed)]

	extra := p.host.AnyHost()
	if extra == "" || extra == p.host.ID() {
		return hosts
	}
	if slices.Contains(hosts, extra) || slices.Contains(voters, extra) {
		return hosts
	}
	return append(hosts, extra)
}

// shuffleOthers returns ids without this host, in random order. It modifies ids.
func (p *Program) shuffleOthers(ids []fleet.NodeID) []fleet.NodeID {
	ids = slices.DeleteFunc(ids, func(id fleet.NodeID) bool { return id == p.host.ID() })
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return ids
}

// sources returns the hosts to try in one round, in order. The voters come last, so that they need
// not serve the whole fleet.
func (p *Program) sources(o upgradeorder.Order) []rpc.Target {
	voters := p.shuffleOthers(p.host.Voters())

	var all []rpc.Target
	for _, id := range p.candidateHosts(o, voters) {
		if !slices.Contains(voters, id) {
			all = append(all, rpc.Agent(id))
		}
	}
	if p.host.CommittedState() != nil { // a quorum member may have the binary in its own blob store
		all = append(all, rpc.QuorumHost(p.host.ID()))
	}
	for _, id := range voters {
		all = append(all, rpc.QuorumHost(id))
	}
	return all
}

func (p *Program) fetchFrom(ctx context.Context, from rpc.Target, want upgradeorder.Program, consume func(io.Reader) error) (err error) {
	if from.Node == p.host.ID() {
		r, err := p.host.Blobs().Get(want.Digest)
		if err != nil {
			return err
		}
		return errors.Join(consume(r), r.Close())
	}

	grace := voterGrace
	if from.Role == fleet.RoleAgent {
		grace = hostGrace
	}
	ctx, cancel := context.WithTimeout(ctx, grace+fleet.BinaryTime(want.Size))
	defer cancel()
	r, err := rpc.MethodFetchProgram.Call(ctx, p.host.RPC(), from, rpc.BlobHead{Digest: want.Digest, Size: want.Size}, nil)
	if err != nil {
		return err
	}
	return errors.Join(consume(r), r.Close())
}

// Answer serves binaries to other hosts.
func (p *Program) Answer(s *rpc.Server) { rpc.MethodFetchProgram.Handle(s, p.send) }

// send serves the running binary to another host. A quorum member also serves a binary that an
// open command tells the caller to fetch. Binaries are not secret, since every host has one.
// The RPC method table allows one call per host at a time, and p.serving limits the total.
func (p *Program) send(_ context.Context, peer identity.Peer, head []byte, _ io.Reader, w io.Writer) error {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return err
	}

	limit := maxHostUploads
	store := p.host.CommittedState()
	if store != nil {
		limit = maxVoterUploads
	}

	if err := p.host.CheckPeer(peer); err != nil {
		return err
	}
	binary, err := p.open(store, peer.Node, h.Digest)
	if err != nil {
		return err
	}
	defer binary.Close() //nolint:errcheck // read only

	// The semaphore has room for a voter's limit, so the lower limit of other hosts needs its own check.
	if len(p.serving) >= limit {
		return fleet.Errorf(fleet.Throttled, "limit of %d concurrent binary downloads reached on %s", limit, p.host.ID())
	}
	select {
	case p.serving <- struct{}{}:
	default:
		return fleet.Errorf(fleet.Throttled, "limit of %d concurrent binary downloads reached on %s", maxVoterUploads, p.host.ID())
	}
	defer func() { <-p.serving }()

	_, err = io.Copy(w, bounded.Reader(binary, fleet.MaxBinary))
	return err
}

func (p *Program) open(store *state.Store, peer fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	if d == p.Digest() {
		return p.openRunning()
	}

	if store == nil || !hasFetchOrder(store, peer, d) {
		return nil, fleet.Errorf(fleet.NotFound, "%s has no binary %s for %s", p.host.ID(), d, peer)
	}
	r, err := p.host.Blobs().Get(d)
	if err != nil {
		return nil, fleet.Errorf(fleet.NotFound, "binary %s not found on %s", d, p.host.ID())
	}
	return r, nil
}

// hasFetchOrder reports whether an open command tells host to fetch the binary with digest d.
func hasFetchOrder(store *state.Store, host fleet.NodeID, d fleet.Digest) bool {
	for _, c := range store.OpenCommands() {
		if c.DocumentName != upgradeorder.Document || !slices.Contains(c.Targets, host) {
			continue
		}
		var params wire.StringMap
		if err := wire.Unmarshal(c.Parameters, &params); err != nil {
			continue
		}
		if _, named := upgradeorder.FindProgramSize(params, d); named {
			return true
		}
	}
	return false
}

// Warnings reports that this host's last upgrade was rolled back. The record is read only at
// startup, when the outcome is already final.
func (p *Program) Warnings() []fleet.Warning {
	if p.rollbackReason == "" {
		return nil
	}
	return []fleet.Warning{warning.UpgradeWentBack.With(p.rollbackReason)}
}
