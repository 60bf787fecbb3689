package node

import (
	"context"
	"io"
	"net"

	"fleet/node/agent/admission"
	"fleet/node/agent/delivery"
	"fleet/node/agent/heartbeatreply"
	"fleet/node/agent/part"
	"fleet/node/agent/votertrust"
	"fleet/node/api"
	"fleet/node/api/scope"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/control"
	"fleet/node/command/copies"
	"fleet/node/command/cosign"
	"fleet/node/command/derive"
	"fleet/node/feature/advisories"
	"fleet/node/feature/facts"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/notifier"
	"fleet/node/feature/patchgate"
	"fleet/node/feature/recordings"
	"fleet/node/feature/rendezvous"
	"fleet/node/feature/signon"
	"fleet/node/feature/sinks"
	"fleet/node/feature/uploads"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

func (m quorumHalf) openRaft(genesis []byte) (*quorum.Quorum, error) {
	return quorum.Open(quorum.Config{
		Dir:      m.self.File("quorum"),
		Self:     m.self.ID(),
		FSM:      m.Member.FSM,
		Listener: m.transport.Listener(transport.Raft),
		Dial: func(ctx context.Context, node fleet.NodeID) (net.Conn, error) {
			return m.Dial(ctx, transport.Raft, fleet.RoleQuorum, node, fleet.RoleQuorum)
		},
		Applied: m.applied,
		Ask:     m.askVouch,
		Voters:  m.Voters,
		Mark: func(node fleet.NodeID) fleet.VoterMark {
			if mark := m.Store().Mark(node); mark != nil {
				return *mark
			}
			return fleet.VoterMark{}
		},
		Timing:    m.raftTiming(),
		Memory:    m.cfg.Memory,
		Bootstrap: m.cfg.Memory && genesis != nil,
		Fatal:     m.life.Fatal,
		Logger:    logging.QuietOnShutdown(m.Log("quorum"), func() bool { return m.life.Stopping() || m.abandon.Load() }),
	})
}

// buildControl builds the components that commit, sign and deliver commands.
func (m quorumHalf) buildControl() {
	m.trust = votertrust.New(votertrust.Config{
		Self:      m.self,
		View:      m.fleetView,
		Member:    m.Member,
		Addresses: m.addressBook,
		Role:      m.quorumRole,
		Trust:     m.trustStore,
		Exchange:  m.trustExchange,
		Seen:      m.seen,
		Logger:    m.log,
	})

	m.control = control.New(control.Config{
		Self:     m.self.ID(),
		Quorum:   m.Member.Raft,
		FSM:      m.Member.FSM,
		RPC:      m.Member.RPC,
		Presence: m.presence,
		Blobs:    m.space.Blobs,
		Expires:  m.Member.Expires,
		Clock:    m.checks.MayStamp,
		Probe:    m.linkProbe.ProbeHost,
		Level:    m.quorumRole.Level,
		At:       m.cfg.At,
		Farewell: m.trust.BroadcastTrust,
		TakeOver: m.takeOver,
		Spread: func(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
			return copies.Send(ctx, m.Member.RPC, m.space.Blobs, voter, rpc.MethodCopyBlob, rpc.BlobHead{Digest: d})
		},
		Histories:     m.histories,
		NextSecretKey: m.keyring.Next,
		Now:           m.Stamp,
		Wall:          m.cfg.Now,
		Logger:        m.Log("control"),
	})

	m.signer = cosign.New(cosign.Config{
		Self:        m.self.ID(),
		Key:         m.QuorumKey,
		Store:       m.Store,
		WaitApplied: m.Member.FSM.WaitApplied,
		Ask: func(ctx context.Context, voter fleet.NodeID, req *rpc.CoSignRequest) (*rpc.CoSignResponse, error) {
			return rpc.MethodCoSign.Call(ctx, m.Member.RPC, rpc.QuorumHost(voter), req)
		},
		Now:    m.Stamp,
		Logger: m.Log("cosign"),
	})

	m.delivery = delivery.New(delivery.Config{
		Self:     m.self,
		View:     m.fleetView,
		Member:   m.Member,
		Ring:     m.Ring,
		Seen:     m.seen,
		Orders:   m.orders,
		Version:  m.cfg.Version,
		Direct:   m.cfg.Direct,
		NoRelays: m.direct.Load,
		Control:  m.control,
		Signer:   m.signer,
		Copies:   m.copies,
		Reach:    m.reach,
		Apart: func(c *fleet.Command) func(fleet.NodeID) bool {
			return m.patchGate.Apart(m.n.Life(), c)
		},
		Now: m.cfg.Now,
	})
}

// buildFeatures builds the parts that the API or other parts refer to.
func (m quorumHalf) buildFeatures() {
	m.backups = backup.NewScheduler(backup.SchedulerConfig{
		Self:    m.self.ID(),
		Fleet:   m.self.Fleet(),
		DataDir: m.self.Dir().Path(),
		Store:   m.Store,
		Trail:   m.audit.Store,
		// Use a consistent read, or a partitioned voter would back up stale state as current.
		State: func(ctx context.Context, to io.Writer) error {
			return m.control.WriteState(ctx, false, entry.MaxLevel, to)
		},
		Key: func() (identity.PrivateKey, bool) {
			return m.Member.Key, m.self.Trust().IsVoter(m.self.ID(), m.Member.Key.Public())
		},
		Now:    m.cfg.Now,
		Others: m.OtherVoters,
		RPC:    m.Member.RPC,
		Logger: m.Log("backups"),
	})
	m.space.Budget.Part("audit trail", m.audit.Used)

	m.sessionRoutes = rendezvous.NewReverseDialer(m)
	m.recordings = recordings.NewStore(m)
	m.space.Budget.Part("recordings", m.recordings.Used)
	m.space.Budget.Part("session summaries", m.recordings.IndexUsed)

	m.notifier = notifier.New(m, notifier.Config{
		OpenSecret:  m.keyring.Open,
		Visible:     scope.VisibleEvents,
		NewSink:     sinks.New,
		PatchReport: m.patchReport,
		Outage:      m.outage,
		NewUploader: func(cfg sinks.Config) (notifier.Uploader, error) { return uploads.New(m, cfg) },
	})

	m.facts = facts.New(m)
	m.patchGate = patchgate.New(m)
	m.stores = filestore.NewRegistry(m, 2*m.fleetView.HeartbeatInterval())
	m.advisories = advisories.New(m, m.files)
	m.space.Budget.Part("inventories", m.facts.Used)
}

// buildServers builds the API server and the RPC handlers.
func (m quorumHalf) buildServers() {
	signOn := &signon.Service{Host: m, OpenSecret: m.keyring.Open, Commit: m.control.Login}
	m.api = api.NewServer(api.Config{
		OpenSecret: m.keyring.Open,
		Reach:      m.sessionRoutes.Reach,
		Recording:  m.recordings.Read,
		Sessions:   m.recordings.List,
		Address:    m.addressBook.Address,
		Control:    m.control,
		Self:       m.self.ID(),
		Version:    m.cfg.Version,
		Warnings:   m.warnings,
		Backups:    m.backups.VoterStatuses,
		Facts:      m.facts,
		Files:      m.files,
		Stores:     m.stores,
		Advisories: m.advisories,

		// quorumParts creates the puller and the assigner later, so method values would bind nil.
		Collect: func(ctx context.Context, node fleet.NodeID) (*inventory.Signed, error) {
			return m.puller.Pull(ctx, node, true)
		},
		Catalog: func(ctx context.Context) (*derive.Catalog, error) { return m.assigner.Catalog(ctx) },
		Runs: func(ctx context.Context, node fleet.NodeID, name string) (*rpc.RunsResponse, error) {
			return rpc.MethodRuns.Call(ctx, m.Member.RPC, rpc.Agent(node), &rpc.RunsRequest{Name: name})
		},
		Prefetch: func(ctx context.Context, details []fleet.Digest) {
			m.copies.Prefetch(ctx, m.Member.Raft.Leader(), details)
		},

		Trail:      m.audit.Store,
		Notes:      m.audit.Notes,
		CheckAudit: m.checkAudit,
		TestSink:   m.notifier.Test,
		SignOn:     signOn,
		RPC:        m.Member.RPC,
		AskFrom:    m.cfg.AskFrom,
		Lost:       m.LostAfter(),
		Now:        m.cfg.Now,
		FleetTime:  m.Stamp,
		Logger:     m.Log("api"),
	})

	m.rpcHandlers = rpc.NewServer(m.Log("rpc"), rpc.Methods, admission.PeerOf)
	m.parts = m.quorumParts()
	m.registerRPC(m.rpcHandlers)
	signOn.Answer(m.rpcHandlers)
	part.RegisterHandlers(m.rpcHandlers, m.parts)
}

// newResponder builds the handler of heartbeats, which needs the puller and the assigner.
func (m quorumHalf) newResponder() *heartbeatreply.Responder {
	return heartbeatreply.New(heartbeatreply.Config{
		Self:         m.self,
		View:         m.fleetView,
		Member:       m.Member,
		Addresses:    m.addressBook,
		GossipKeys:   m.gossipKeys,
		Seen:         m.seen,
		NextRoot:     m.nextRoot,
		Version:      m.cfg.Version,
		HostsPerBeat: m.cfg.hostsPerBeat,
		Reach:        m.reach,
		Puller:       m.puller,
		Assigner:     m.assigner,
		Now:          m.cfg.Now,
	})
}
