// Package program is how a host gets another program: the step of a command fetches
// it, from hosts that run it and from voters, and has it exchanged (node/feature/upgrade); the
// new program confirms itself; and every host gives its own to those that ask.
package program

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

	"fleet/node/cluster/enrol"
	"fleet/node/command/runcmd"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/system/blob"
	"fleet/node/system/service"
	"fleet/raftfsm/state"
)

// Config is what a host is told of its program.
type Config struct {
	DataDir string
	Path    string // of its file; "" finds it
	Version string
	Keeper  func() (service.Keeper, error) // of the agent's service; nil: it is none
	Signers []fleet.PublicKey              // who must all have signed another one
	Now     func() time.Time
	Logger  *slog.Logger
}

// Host is the host whose program it is.
type Host interface {
	ID() fleet.NodeID
	Fleet() fleet.ID
	Voters() []fleet.NodeID
	AnyHost() fleet.NodeID // another one, at random; "" where none is known
	RPC() *rpc.Client
	Blobs() *blob.Store

	// Decided is nil on a host that is not of the quorum.
	Decided() *state.Store
	// Knows is an error if a host of the quorum does not know who calls it.
	Knows(peer identity.Peer) error

	Beat()
	Ready() <-chan struct{}
	// Well is an error while something is missing that the host had with the program
	// before, which voted or not.
	Well(ctx context.Context, voted bool) error
}

// Program is the program of a host.
type Program struct {
	cfg     Config
	host    Host
	log     *slog.Logger
	digest  func() (fleet.Digest, error)
	serving chan struct{} // holds a token for each answer that is being sent
	restart chan struct{} // closed when the agent is to end, for its new program
	ask     sync.Once     // closes restart
	turn    sync.Mutex    // held by the upgrade that is under way
	back    string        // why the last upgrade went back; "" if it did not
	quorum  bool          // while it has to be confirmed: the one before had a part in the quorum

	// Proving is whether it is new and has to be confirmed: the host starts nothing.
	Proving atomic.Bool
}

// Answers that a host sends at once. A voter has what nobody else has yet.
const (
	hostServes  = 4
	voterServes = 12
)

// ownProgram is the digest of the file that this process runs. It is read once:
// a process may be many nodes.
var ownProgram = sync.OnceValues(func() (fleet.Digest, error) {
	path, err := ownProgramPath()
	if err != nil {
		return fleet.Digest{}, err
	}
	return upgrade.DigestOf(path)
})

// ownProgramPath leads to the program that runs, also when another lies in its
// place by now, where the system can say that.
func ownProgramPath() (string, error) {
	if runtime.GOOS == "linux" {
		return "/proc/self/exe", nil
	}
	return os.Executable()
}

// Begin sees whether this is the first start of a new program. It comes before all
// else that a host does, so that a program that cannot go on is counted.
func Begin(cfg Config) (*Program, error) {
	p := &Program{
		cfg: cfg, log: cfg.Logger.With("component", "upgrade"), digest: ownProgram,
		serving: make(chan struct{}, voterServes), restart: make(chan struct{}),
	}
	if cfg.Path != "" {
		p.digest = sync.OnceValues(func() (fleet.Digest, error) { return upgrade.DigestOf(cfg.Path) })
	}
	if !upgrade.Exists(cfg.DataDir) {
		return p, nil
	}
	self, err := p.digest()
	if err != nil {
		return nil, fmt.Errorf("read the program that runs: %w", err)
	}
	prove, err := upgrade.Begin(cfg.DataDir, self, cfg.Now())
	if errors.Is(err, upgrade.ErrGivenUp) {
		return nil, err
	}
	if err != nil {
		// A host that runs is worth more than the account of how it came to this.
		p.log.Error("the record of the last upgrade is not believed, or not written", "err", err)
	}
	p.Proving.Store(prove)
	if r, err := upgrade.Load(cfg.DataDir); err == nil && r != nil {
		p.quorum = r.Stage == upgrade.Pending && r.Quorum
		if r.Stage == upgrade.Back {
			p.back = r.To.Version + ": " + r.Reason
		}
	}
	return p, nil
}

// Of makes it the part of a host.
func (p *Program) Of(host Host) *Program {
	p.host = host
	return p
}

// Digest is what this host says that it runs; zero when it cannot tell.
func (p *Program) Digest() fleet.Digest {
	d, err := p.digest()
	if err != nil {
		p.log.Debug("the program that runs cannot be read", "err", err)
		return fleet.Digest{}
	}
	return d
}

// Restart is closed when the host has another program in its place, and the agent is
// to end so that it is started.
func (p *Program) Restart() <-chan struct{} { return p.restart }

// Times of the proof.
const (
	proofPoll = 500 * time.Millisecond
)

// Run confirms a new program when the quorum has answered this host,
// k voters agree on the time, and, on a voter, its log has reached the quorum's.
func (p *Program) Run(ctx context.Context) error {
	if !p.Proving.Load() {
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
	last := ""
	for {
		err := p.host.Well(ctx, p.quorum)
		if err == nil {
			if confirmed, err = upgrade.Confirm(p.cfg.DataDir, self, p.cfg.Now()); err == nil {
				break
			}
		}
		if said := err.Error(); said != last {
			p.log.Info("the new program is not confirmed yet", "err", err)
			last = said
		}
		if !sleep.For(ctx, proofPoll) {
			return nil
		}
	}
	if !confirmed {
		p.log.Error("the new program is well and was given up before: the old one is in its place")
		return nil
	}
	p.log.Info("the new program is confirmed", "version", p.cfg.Version)
	if err := upgrade.Follow(p.cfg.DataDir); err != nil {
		p.log.Warn("a shell finds another program", "err", err)
	}
	p.Proving.Store(false)
	p.host.Beat() // a new root key may be waiting for this
	return nil
}

// Plugins has the step that exchanges the program.
func (p *Program) Plugins() runcmd.Plugins { return runcmd.Plugins{upgrade.Action: plugin{p}} }

type plugin struct{ *Program }

// Run exchanges the program of this host.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	fail := func(err error) runcmd.Outcome {
		reason := err.Error()
		if hint := fleet.HintOf(err); hint != "" {
			reason += " (" + hint + ")"
		}
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: reason}
	}
	if !t.Account.Own {
		return fail(fleet.Errorf(fleet.Invalid, "the agent replaces its own program: it cannot do that as another user"))
	}
	o, err := upgrade.ParseInputs(t.Step.Inputs)
	if err != nil {
		return fail(err)
	}
	self, err := p.digest()
	if err != nil {
		return fail(fmt.Errorf("read the program that runs: %w", err))
	}
	keeper := p.cfg.Keeper
	if keeper == nil {
		keeper = func() (service.Keeper, error) {
			return nil, fleet.Errorf(fleet.Unavailable, "this agent is no service")
		}
	}
	step := upgrade.Step{
		Command: t.Command, Attempt: t.Attempt, Fleet: p.host.Fleet(), Self: self, Version: p.cfg.Version,
		Platform: upgrade.ThisPlatform(), PID: os.Getpid(), DataDir: p.cfg.DataDir, Format: enrol.Format, Signers: p.cfg.Signers, Quorum: p.host.Decided() != nil,
		Keeper: keeper, Fetch: p.fetch, Turn: &p.turn, Alone: t.Alone,
		Restart: func() { p.ask.Do(func() { close(p.restart) }) },
		Now:     p.cfg.Now, Log: p.log, Out: t.Stdout,
	}
	switch err := step.Run(ctx, o); {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	default:
		return fail(err)
	}
}

// Limits of a download. Each grows with fleet.BinaryTime.
const (
	fetchRounds = 40
	fetchTime   = 15 * time.Minute
	hostGrace   = 20 * time.Second
	voterGrace  = 10 * time.Minute
)

// maxPause is the longest wait between two rounds of a download.
const maxPause = 20 * time.Second

// fetch asks hosts that may run the program already, then the voters,
// until one has sent it whole. What fails is asked again after a while: in a
// large fleet all are busy at first, and each host that has it sends it on.
func (p *Program) fetch(ctx context.Context, o upgrade.Order, want upgrade.Program, take func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTime+fleet.BinaryTime(want.Size))
	defer cancel()
	last := map[fleet.NodeID]error{}
	for round := range fetchRounds + int(fleet.BinaryTime(want.Size)/maxPause) {
		for _, target := range p.sources(o) {
			err := p.fetchFrom(ctx, target, want, take)
			if err == nil {
				p.log.Info("program fetched", "peer", target.Node, "sha256", want.Digest)
				return nil
			}
			if upgrade.OfThisHost(err) {
				return err
			}
			last[target.Node] = err
			p.log.Debug("program not fetched", "peer", target.Node, "err", err)
		}
		// Between half of the pause and all of it, so that hosts do not come
		// back together.
		pause := min(time.Duration(round+1)*time.Second, maxPause)
		if !sleep.For(ctx, pause/2+rand.N(pause/2)) {
			break
		}
	}
	var failures []error
	for _, v := range p.host.Voters() {
		if err := last[v]; err != nil {
			failures = append(failures, err)
		}
	}
	return fleet.Errorf(fleet.Unavailable, "nobody sent the program: %w", errors.Join(failures...))
}

// sources are whom to ask in one round: two of the hosts that the order
// names, one at random, and the voters.
func (p *Program) sources(o upgrade.Order) []rpc.Target {
	self := func(id fleet.NodeID) bool { return id == p.host.ID() }
	named := slices.DeleteFunc(slices.Clone(o.Sources), self)
	rand.Shuffle(len(named), func(i, j int) { named[i], named[j] = named[j], named[i] })
	named = named[:min(len(named), 2)]
	voters := p.host.Voters()
	if id := p.host.AnyHost(); id != "" {
		if !self(id) && !slices.Contains(named, id) && !slices.Contains(voters, id) {
			named = append(named, id)
		}
	}
	voters = slices.DeleteFunc(voters, self)
	rand.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	var all []rpc.Target
	for _, id := range named {
		if !slices.Contains(voters, id) {
			all = append(all, rpc.Agent(id))
		}
	}
	if p.host.Decided() != nil { // what was sent to this host for others
		all = append(all, rpc.QuorumHost(p.host.ID()))
	}
	for _, id := range voters {
		all = append(all, rpc.QuorumHost(id))
	}
	return all
}

func (p *Program) fetchFrom(ctx context.Context, from rpc.Target, want upgrade.Program, take func(io.Reader) error) (err error) {
	if from.Node == p.host.ID() {
		r, err := p.host.Blobs().Get(want.Digest)
		if err != nil {
			return err
		}
		return errors.Join(take(r), r.Close())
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
	return errors.Join(take(r), r.Close())
}

// Answer gives the program to other hosts.
func (p *Program) Answer(s *rpc.Server) { rpc.MethodFetchProgram.Handle(s, p.send) }

// send gives a host of the fleet the program that runs here, and on a
// host of the quorum also one that an open command has it fetch. That is no
// secret: who is of the fleet has one. What it may cost is bounded: one answer
// to a host at a time (the table), few in all.
func (p *Program) send(_ context.Context, peer identity.Peer, head []byte, _ io.Reader, w io.Writer) error {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return err
	}
	most := hostServes
	store := p.host.Decided()
	if store != nil {
		most = voterServes
	}
	if err := p.host.Knows(peer); err != nil {
		return err
	}
	open, err := p.open(store, peer.Node, h.Digest)
	if err != nil {
		return err
	}
	defer open.Close() //nolint:errcheck // read only
	if len(p.serving) >= most {
		return fleet.Errorf(fleet.Throttled, "%d hosts are being sent a program by %s", most, p.host.ID())
	}
	select {
	case p.serving <- struct{}{}:
	default:
		return fleet.Errorf(fleet.Throttled, "%d hosts are being sent a program by %s", voterServes, p.host.ID())
	}
	defer func() { <-p.serving }()
	_, err = io.Copy(w, bounded.Reader(open, fleet.MaxBinary))
	return err
}

func (p *Program) open(store *state.Store, peer fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	if d == p.Digest() {
		path := p.cfg.Path
		if path == "" {
			var err error
			if path, err = ownProgramPath(); err != nil {
				return nil, err
			}
		}
		return os.Open(path)
	}
	if store == nil || !ordered(store, peer, d) {
		return nil, fleet.Errorf(fleet.NotFound, "%s has no program %s for %s", p.host.ID(), d, peer)
	}
	r, err := p.host.Blobs().Get(d)
	if err != nil {
		return nil, fleet.Errorf(fleet.NotFound, "the program %s is not on %s", d, p.host.ID())
	}
	return r, nil
}

// ordered reports whether an open command has a host fetch a program.
func ordered(store *state.Store, host fleet.NodeID, d fleet.Digest) bool {
	for _, c := range store.OpenCommands() {
		if c.DocumentName != upgrade.Document || !slices.Contains(c.Targets, host) {
			continue
		}
		var params wire.StringMap
		if err := wire.Unmarshal(c.Parameters, &params); err != nil {
			continue
		}
		if _, named := upgrade.Names(params, d); named {
			return true
		}
	}
	return false
}

// Warnings says that the last upgrade of this host went back. It was read when the
// host started: whatever becomes of an upgrade is decided then.
func (p *Program) Warnings() []fleet.Warning {
	if p.back == "" {
		return nil
	}
	return []fleet.Warning{warning.UpgradeWentBack.With(p.back)}
}
