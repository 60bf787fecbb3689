package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/api"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/control"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/roster"
	"fleet/node/command/archive"
	"fleet/node/command/copies"
	"fleet/node/command/cosign"
	"fleet/node/command/derive"
	"fleet/node/command/dispatch"
	"fleet/node/feature/assignments"
	"fleet/node/feature/doorway"
	"fleet/node/feature/facts"
	"fleet/node/feature/inventory"
	"fleet/node/feature/keyring"
	"fleet/node/feature/notifier"
	"fleet/node/feature/patchgate"
	"fleet/node/feature/recordings"
	"fleet/node/feature/signon"
	"fleet/node/feature/sinks"
	"fleet/node/feature/uploads"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/peer/reach"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/system/blob"
	"fleet/node/system/config"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// member is what only a host of the quorum has: an eligible host follows the
// log and answers for the fleet, a voter decides and signs too.
type member struct {
	n          *Node
	key        identity.PrivateKey            // quorum key
	issuer     atomic.Pointer[enrol.Identity] // issuing key
	issuerMu   sync.Mutex                     // held while issuer is replaced
	fsm        *raftfsm.FSM
	quorum     *quorum.Quorum
	rpc        *rpc.Client // speaks as a quorum host
	control    *control.Control
	signer     *cosign.Signer
	dispatch   *dispatch.Dispatcher
	copies     *copies.Keeper
	checks     *crosscheck.Checker
	gossipKeys *gossipkeys.Rotation
	reach      *reach.Prober
	patchGate  *patchgate.Gate
	facts      *facts.Facts
	puller     *inventory.Puller
	assigner   *assignments.Assigner
	histories  *blob.Store // the sealed rows of ended commands
	parts      []namedPart
	answers    *rpc.Server // what it and its parts answer
	keyring    *keyring.Keyring
	api        *api.Server
	ways       *doorway.Ways
	recordings *recordings.Keeper
	audit      *audit.Keeper
	notifier   *notifier.Notifier
	backups    *backup.Keeper
	changes    roster.Changes
	time       fleetClock
	made       time.Time   // when it was started, by this host's clock
	settled    atomic.Bool // trust.json or Raft's configuration has named it
	fresh      bool        // its certificates came while this host ran
	ending     atomic.Bool // it is about to end: see endMember

	ctx     context.Context // ends when this host stops or is of the quorum no more
	cancel  context.CancelFunc
	running sync.WaitGroup
	abandon atomic.Bool // it ends because it is of the quorum no more: nothing is handed over
}

// startMember starts the quorum half of this host; fresh is for one that has just been
// made a quorum host.
func (n *Node) startMember(fresh bool) error {
	quorumID, err := n.dir.LoadIdentity(enrol.Quorum)
	if err != nil {
		return fmt.Errorf("quorum identity: %w", err)
	}
	issuer, err := n.dir.LoadIssuer()
	if err != nil {
		return fmt.Errorf("issuing key: %w", err)
	}
	genesis, err := n.prepareStore()
	if err != nil {
		return err
	}
	m := &member{n: n, key: quorumID.Key, fsm: raftfsm.New(n.info.Fleet), made: n.cfg.Now(), fresh: fresh}
	half := quorumHalf{n, m}
	m.issuer.Store(issuer)
	m.keyring = keyring.New(half)
	m.audit = audit.New(half, n.dir.File(audit.Dir), cmp.Or(n.cfg.AuditRetention, config.DefaultAuditRetention))
	m.fsm.KeepTrail(m.audit)
	m.ctx, m.cancel = context.WithCancel(n.life.Context())
	m.rpc = rpc.NewClient(n.dialRPC(fleet.RoleQuorum))
	m.rpc.UseRelays(m.OtherVoters)
	m.copies, m.checks, m.reach = copies.New(half), crosscheck.New(half), reach.New(half)
	m.gossipKeys = gossipkeys.NewRotation(half, n.heartbeatInterval(), n.keyGrace())
	m.quorum, err = quorum.Open(quorum.Config{
		Dir: n.dir.File("quorum"), Self: n.info.Node, FSM: m.fsm, Listener: n.transport.Listener(transport.Raft),
		Dial: func(ctx context.Context, node fleet.NodeID) (net.Conn, error) {
			return n.Dial(ctx, transport.Raft, fleet.RoleQuorum, node, fleet.RoleQuorum)
		},
		Applied: m.applied, Ask: m.askVouch, Voters: n.Voters, Mark: func(node fleet.NodeID) fleet.VoterMark {
			if mark := m.fsm.Store().Mark(node); mark != nil {
				return *mark
			}
			return fleet.VoterMark{}
		},
		Timing: n.raftTiming(), Memory: n.cfg.Memory, Bootstrap: n.cfg.Memory && genesis != nil,
		Fatal: n.life.Fatal, Logger: logging.Calm(n.Log("quorum"), func() bool { return n.life.Stopping() || m.abandon.Load() }),
	})
	if err != nil {
		err = errors.Join(err, m.rpc.Close())
		m.cancel()
	}
	if kind := fleet.KindOf(err); kind == fleet.Corrupt || kind == fleet.NotFound {
		return &refusedStore{err}
	}
	if err != nil {
		return err
	}
	if m.histories, err = blob.Open(n.dir.File("quorum/history"), archive.Room); err != nil {
		err = errors.Join(err, m.quorum.Close(m.ctx), m.rpc.Close())
		m.cancel()
		return err
	}
	n.disk.Part("history", m.histories.Used)
	m.control = control.New(control.Config{
		Self: n.info.Node, Quorum: m.quorum, FSM: m.fsm, RPC: m.rpc, Presence: m.presence, Blobs: n.blobs,
		Expires: m.expires, Clock: m.checks.MayStamp, Probe: n.probeHost, Level: n.level, At: n.cfg.At, Farewell: m.tellAll,
		Spread: func(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
			return copies.Send(ctx, m.rpc, n.blobs, voter, rpc.MethodCopyBlob, rpc.BlobHead{Digest: d})
		},
		Histories: m.histories, NextSecretKey: m.keyring.Next,
		Now: m.Stamp, Wall: n.cfg.Now, Logger: n.Log("control"),
	})
	m.signer = cosign.New(cosign.Config{
		Self: n.info.Node, Key: m.QuorumKey, Store: m.fsm.Store, WaitApplied: m.fsm.WaitApplied,
		Ask: func(ctx context.Context, voter fleet.NodeID, req *rpc.CoSignRequest) (*rpc.CoSignResponse, error) {
			return rpc.MethodCoSign.Call(ctx, m.rpc, rpc.QuorumHost(voter), req)
		},
		Now: m.Stamp, Logger: n.Log("cosign"),
	})
	m.dispatch = m.dispatcher()
	m.backups = backup.NewKeeper(backup.KeeperConfig{
		Self: n.info.Node, Fleet: n.info.Fleet, DataDir: n.dir.Path(), Store: m.fsm.Store, Trail: m.audit.Store,
		// Not what this host alone has: cut off from the others, it would call an old
		// state tonight's.
		State: func(ctx context.Context, to io.Writer) error {
			return m.control.WriteState(ctx, false, entry.MaxLevel, to)
		},
		Key: func() (identity.PrivateKey, bool) { return m.key, n.trust.Load().IsVoter(n.info.Node, m.key.Public()) },
		Now: n.cfg.Now, Others: m.OtherVoters, RPC: m.rpc, Logger: n.Log("backups"),
	})
	n.disk.Part("audit trail", m.audit.Used)
	m.ways, m.recordings = doorway.NewWays(half), recordings.NewKeeper(half)
	n.disk.Part("recordings", m.recordings.Used)
	n.disk.Part("session summaries", m.recordings.IndexUsed)
	m.notifier = notifier.New(half, notifier.Config{
		OpenSecret: m.keyring.Open, Visible: api.VisibleEvents, NewSink: sinks.New, PatchReport: half.patchReport,
		NewUploader: func(cfg sinks.Config) (notifier.Uploader, error) { return uploads.New(half, cfg) },
	})
	m.facts, m.patchGate = facts.New(half), patchgate.New(half)
	n.disk.Part("inventories", m.facts.Used)
	signOn := &signon.Service{Host: half, OpenSecret: m.keyring.Open, Commit: m.control.Login}
	m.api = api.NewServer(api.Config{
		OpenSecret: m.keyring.Open, Reach: m.ways.Reach, Recording: m.recordings.Read, Sessions: m.recordings.List,
		Control: m.control, Self: n.info.Node, Version: n.cfg.Version, Warnings: m.warnings, Backups: m.backups.OfVoters, Facts: m.facts,
		Collect: func(ctx context.Context, node fleet.NodeID) (*inventory.Signed, error) {
			return m.puller.Pull(ctx, node, true)
		},
		Catalog: func(ctx context.Context) (*derive.Catalog, error) { return m.assigner.Catalog(ctx) },
		Runs: func(ctx context.Context, node fleet.NodeID, name string) (*rpc.RunsResponse, error) {
			return rpc.MethodRuns.Call(ctx, m.rpc, rpc.Agent(node), &rpc.RunsRequest{Name: name})
		},
		Prefetch: func(ctx context.Context, details []fleet.Digest) { m.copies.Prefetch(ctx, m.quorum.Leader(), details) },
		Trail:    m.audit.Store, Notes: m.audit.Notes, CheckAudit: m.checkAudit, TestSink: m.notifier.Test, SignOn: signOn,
		RPC: m.rpc, AskFrom: n.cfg.AskFrom, Lost: n.LostAfter(), Now: n.cfg.Now, FleetTime: m.Stamp, Logger: n.Log("api"),
	})
	m.answers = rpc.NewServer(n.Log("rpc"), rpc.Methods, peerOf)
	m.parts = half.quorumParts()
	m.answer(m.answers)
	signOn.Answer(m.answers)
	answer(m.answers, m.parts)
	n.member.Store(m)
	m.run("quorum", func(ctx context.Context) error {
		<-ctx.Done()
		closing, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		end := m.quorum.Close
		if m.abandon.Load() {
			end = m.quorum.Abandon
		}
		return errors.Join(end(closing), m.rpc.Close(), m.histories.Close())
	})
	m.run("leader", func(ctx context.Context) error {
		return m.quorum.Lead(ctx, func(ctx context.Context) error { return m.lead(ctx, genesis) })
	})
	m.run("cancels", func(ctx context.Context) error {
		return m.dispatch.BringCancels(ctx, func() bool { return m.quorum.Leader() == n.info.Node })
	})
	m.run("trust", m.followTrust)
	duplex := n.transport.Listener(transport.Duplex) // first, so that no host settles for a reverse connection
	m.run("duplex", func(ctx context.Context) error { return m.rpc.ServeDuplex(ctx, duplex, n.rpcServer) })
	m.run("reverse", func(ctx context.Context) error {
		return m.rpc.ServeReverse(ctx, n.transport.Listener(transport.Reverse), peerOf)
	})
	m.run("heap", m.limitHeap)
	m.run("removals", m.followRemovals)
	m.run("parts", func(ctx context.Context) error { return runParts(ctx, m.parts) })
	m.run("api", func(ctx context.Context) error { return m.api.Serve(ctx, n.transport.Listener(transport.API)) })
	n.followTrust(nil, n.trust.Load())
	return nil
}

// resumeMember starts the quorum half from its store, or fences the host if the store
// is refused.
func (n *Node) resumeMember() error {
	err := n.startMember(false)
	if refused, ok := errors.AsType[*refusedStore](err); ok {
		n.fence(refused.error)
		return nil
	}
	return err
}

// refusedStore is that this host's store must not be believed.
type refusedStore struct{ error }

func (r *refusedStore) Unwrap() error { return r.error }

// fence lets this host run on as an agent whose store was refused: it has no
// part in the quorum and shows no quorum certificate, but whoever mends it still
// reaches it.
func (n *Node) fence(err error) {
	n.quorumTLS.Store(nil)
	next := crosscheck.ReplaceText(n.Name())
	n.fenced.Store(new(warning.QuorumStoreRefused.With(err, next)))
	n.log.Error("this host does not vote: its quorum store is refused", "err", err, "next", next)
	n.endFenced(n.trust.Load())
}

// run is life.Run for a part that ends with the member. It ends before, with an
// error, only as a part of the host does.
func (m *member) run(component string, part func(ctx context.Context) error) {
	m.running.Add(1)
	started := m.n.life.Run(component, func(context.Context) error {
		defer m.running.Done()
		err := part(m.ctx)
		if err != nil && m.ctx.Err() != nil {
			m.n.log.Debug("part ended with the quorum half", "component", component, "err", err)
			return nil
		}
		return err
	})
	if !started {
		m.running.Done()
	}
}

// prepareStore makes Raft's stores where they may be made: for a fleet that
// has not been founded yet. Anywhere else a missing store is a loss, and
// quorum.Open refuses it.
func (n *Node) prepareStore() (genesis []byte, err error) {
	genesis, err = os.ReadFile(n.dir.File(enrol.GenesisFile))
	if errors.Is(err, fs.ErrNotExist) || n.cfg.Memory {
		return genesis, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read genesis: %w", err)
	}
	if _, err := os.Stat(n.dir.File("quorum")); !errors.Is(err, fs.ErrNotExist) {
		return genesis, err
	}
	return genesis, quorum.Create(n.dir.File("quorum"), true, n.info.Node)
}

// keyGrace is for how long the rotation of the gossip key waits for who has not got it.
func (n *Node) keyGrace() time.Duration {
	if n.cfg.Timing.Fast {
		return time.Minute
	}
	return 10 * time.Minute
}

func (n *Node) raftTiming() quorum.Timing {
	switch {
	case n.cfg.Timing.Fast:
		return quorum.FastTiming
	case n.cfg.Timing.Crowded:
		return quorum.CrowdedTiming
	}
	return quorum.DefaultTiming
}

// lead is what only the leader does, until ctx is done.
func (m *member) lead(ctx context.Context, genesis []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	if !m.fsm.Store().Fleet().Genesis {
		if genesis == nil {
			return fleet.Errorf(fleet.Corrupt, "this host is the leader, but its log contains no fleet and it has no genesis to create one")
		}
		a, err := m.control.Propose(ctx, &entry.Genesis{Payload: genesis})
		if err = errors.Join(err, a.Err); err != nil {
			return fmt.Errorf("create the fleet: %w", err)
		}
		m.n.log.Info("fleet founded", "fleet", m.n.info.Name)
	}
	// From here on a missing store is a loss: without the file it cannot be
	// mistaken for a new fleet.
	if err := os.Remove(m.n.dir.File(enrol.GenesisFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove genesis: %w", err)
	}
	m.n.beats.Kick()
	wg.Go(func() { m.control.Reconcile(ctx) })
	wg.Go(func() { m.tellFormer(ctx) })
	wg.Go(func() { m.askSilent(ctx) })
	wg.Go(func() { m.askUnheard(ctx) })
	wg.Go(func() { m.control.RaiseFeatures(ctx) })
	for _, p := range slices.Concat(m.n.parts, m.parts) {
		if p, ok := p.part.(leadingPart); ok {
			wg.Go(func() { p.Lead(ctx) })
		}
	}
	return m.dispatch.Lead(ctx)
}

// OtherVoters are the voters besides this host.
func (m *member) OtherVoters() []fleet.NodeID {
	return slices.DeleteFunc(m.n.Voters(), func(id fleet.NodeID) bool { return id == m.n.info.Node })
}

// applied asks another host of the quorum how far it has applied the log.
func (m *member) applied(ctx context.Context, node fleet.NodeID) (uint64, error) {
	resp, err := rpc.MethodApplied.Call(ctx, m.rpc, rpc.QuorumHost(node), &rpc.Empty{})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}

// askVouch asks another host of the quorum what this one's store lacks.
func (m *member) askVouch(ctx context.Context, node fleet.NodeID, s quorum.Standing) (string, error) {
	resp, err := rpc.MethodVouch.Call(ctx, m.rpc, rpc.QuorumHost(node), &rpc.VouchRequest{Term: s.Term, Index: s.Index, Vote: s.Vote})
	if err != nil {
		return "", err
	}
	return resp.Missing, nil
}
