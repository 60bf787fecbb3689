package voter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"time"

	"fleet/node/agent/admission"
	"fleet/node/agent/delivery"
	"fleet/node/agent/heartbeatreply"
	"fleet/node/agent/part"
	"fleet/node/agent/votertrust"
	"fleet/node/api"
	"fleet/node/api/scope"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/cosign"
	"fleet/node/command/engine"
	"fleet/node/command/outputcopy"
	"fleet/node/feature/advisories"
	"fleet/node/feature/downtime"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/feature/notifier"
	"fleet/node/feature/recordings"
	"fleet/node/feature/s3export"
	"fleet/node/feature/sessionbroker"
	"fleet/node/feature/sinks"
	"fleet/node/feature/ssologin"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/operator/datasync"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

func (v *Voter) openRaft() (*quorum.Quorum, error) {
	return quorum.Open(quorum.Config{
		Dir:      v.File("quorum"),
		Self:     v.ID(),
		FSM:      v.Member.FSM,
		Listener: v.cfg.Transport.Listener(transport.Raft),
		Dial: func(ctx context.Context, node fleet.NodeID) (net.Conn, error) {
			return v.cfg.Addresses.Dial(ctx, transport.Raft, fleet.RoleQuorum, node, fleet.RoleQuorum)
		},
		Applied: v.fetchAppliedIndex,
		Ask:     v.askVouch,
		Voters:  v.Voters,
		Mark: func(node fleet.NodeID) fleet.VoterMark {
			if mark := v.Store().Mark(node); mark != nil {
				return *mark
			}
			return fleet.VoterMark{}
		},
		Timing:    v.raftTiming(),
		Memory:    v.cfg.Memory,
		Bootstrap: v.cfg.Memory && v.genesis != nil,
		Fatal:     v.cfg.Life.Fatal,
		Logger:    logging.QuietOnShutdown(v.Log("quorum"), func() bool { return v.cfg.Life.Stopping() || v.abandon.Load() }),
	})
}

// buildStateWriter builds the components that commit, sign and deliver commands.
func (v *Voter) buildStateWriter() {
	v.trust = votertrust.New(votertrust.Config{
		Self:      v.cfg.Self,
		View:      v.cfg.View,
		Member:    v.Member,
		Addresses: v.cfg.Addresses,
		Role:      v.cfg.Role,
		Trust:     v.cfg.Trust,
		Exchange:  v.cfg.Exchange,
		Seen:      v.cfg.Seen,
		Logger:    v.cfg.Logger,
	})

	v.StateWriter = statewriter.New(statewriter.Config{
		Self:     v.ID(),
		Quorum:   v.Member.Raft,
		FSM:      v.Member.FSM,
		RPC:      v.Member.RPC,
		Presence: v.presence,
		Blobs:    v.cfg.Disk.Blobs,
		Expires:  v.Member.Expires,
		Clock:    v.Checks.MayStamp,
		Probe:    v.cfg.Links.ProbeHost,
		Level:    v.cfg.Role.Level,
		At:       v.cfg.At,
		Farewell: v.trust.BroadcastTrust,
		TakeOver: v.TakeOver,
		HandOverRuns: func(ctx context.Context, next *identity.Trust, commit func() error) ([]*state.Execution, error) {
			return v.scheduler.HandOver(ctx, next, commit) // the scheduler is built later
		},
		Spread: func(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
			return outputcopy.Send(ctx, v.Member.RPC, v.cfg.Disk.Blobs, voter, rpc.MethodCopyBlob, rpc.BlobHead{Digest: d})
		},
		RaftMultiplier: v.cfg.RaftMultiplier,
		IPv4Address:    v.cfg.Addresses.IPv4Alternative,
		Histories:      v.histories,
		NextSecretKey:  v.keyring.Next,
		Now:            v.Stamp,
		Wall:           v.cfg.Now,
		Logger:         v.Log("control"),
	})

	v.Signer = cosign.New(cosign.Config{
		Self:        v.ID(),
		Key:         v.QuorumKey,
		Store:       v.Store,
		WaitApplied: v.Member.FSM.WaitApplied,
		Ask: func(ctx context.Context, voter fleet.NodeID, req *rpc.CoSignRequest) (*rpc.CoSignResponse, error) {
			return rpc.MethodCoSign.Call(ctx, v.Member.RPC, rpc.QuorumHost(voter), req)
		},
		Now:    v.Stamp,
		Logger: v.Log("cosign"),
	})

	v.Delivery = delivery.New(delivery.Config{
		Self:        v.cfg.Self,
		View:        v.cfg.View,
		Member:      v.Member,
		Ring:        v.cfg.Ring,
		Seen:        v.cfg.Seen,
		Orders:      v.cfg.Orders,
		Version:     v.cfg.Version,
		Direct:      v.cfg.Direct,
		NoRelays:    v.cfg.NoRelays,
		StateWriter: v.StateWriter,
		Signer:      v.Signer,
		Copies:      v.copies,
		Reach:       v.reach,
		Apart: func(c *fleet.Command) func(fleet.NodeID) bool {
			return v.patchGate.Apart(v.cfg.Life.Context(), c)
		},
		Now: v.cfg.Now,
	})
}

// buildFeatures builds the parts that the API or other parts refer to.
func (v *Voter) buildFeatures() {
	v.Backups = backup.NewScheduler(backup.SchedulerConfig{
		Self:    v.ID(),
		Fleet:   v.Fleet(),
		DataDir: v.cfg.Self.Dir().Path(),
		Store:   v.Store,
		Trail:   v.audit.Store,
		// Use a consistent read, or a partitioned voter would back up stale state as current.
		State: func(ctx context.Context, to io.Writer) error {
			return v.StateWriter.WriteState(ctx, false, to)
		},
		Key: func() (identity.PrivateKey, bool) {
			return v.Member.Key, v.Trust().IsVoter(v.ID(), v.Member.Key.Public())
		},
		Sets: filestore.SetsToBackUp,
		CopyFile: func(ctx context.Context, set rpc.StoredSet, file fleet.Digest, to io.Writer) error {
			return v.cfg.Files.From(set.Stores).For(set.Type).Copy(ctx, file, to)
		},
		HostParts: v.cfg.Self.Dir().HostParts,
		Now:       v.cfg.Now,
		Others:    v.OtherVoters,
		RPC:       v.Member.RPC,
		Logger:    v.Log("backups"),
	})
	v.cfg.Disk.Budget.Part("audit trail", v.audit.Used)

	v.sessionRoutes = sessionbroker.NewReverseDialer(v)
	v.recordings = recordings.NewStore(v)
	v.cfg.Disk.Budget.Part("recordings", v.recordings.Used)
	v.cfg.Disk.Budget.Part("session summaries", v.recordings.IndexUsed)

	v.notifier = notifier.New(v, notifier.Config{
		OpenSecret:  v.keyring.Open,
		Visible:     scope.VisibleEvents,
		ReadsOutput: scope.OutputReader,
		NewSink:     sinks.New,
		PatchReport: v.patchReport,
		Outage:      v.outage,
		NewUploader: func(cfg sinks.Config) (notifier.Uploader, error) { return s3export.New(v, cfg) },
		NewInventorySync: func(bucket notifier.Uploader) notifier.InventorySync {
			return datasync.New(v.API.Reader, bucket.Inventory)
		},
	})

	v.inventoryDB = inventorydb.New(v)
	v.patchGate = downtime.New(v)
	v.stores = filestore.NewRegistry(v, 2*v.cfg.View.HeartbeatInterval())
	v.advisories = advisories.New(v, v.cfg.Files)
	v.cfg.Disk.Budget.Part("inventories", v.inventoryDB.Used)
}

// buildServers builds the API server and the RPC handlers.
func (v *Voter) buildServers() {
	signOn := &ssologin.Service{Host: v, OpenSecret: v.keyring.Open, Commit: v.StateWriter.Login}
	v.API = api.NewServer(api.Config{
		OpenSecret:  v.keyring.Open,
		InputKey:    v.keyring.InputKey,
		Reach:       v.sessionRoutes.Reach,
		Recording:   v.recordings.Read,
		Sessions:    v.recordings.List,
		Address:     v.cfg.Addresses.Address,
		StateWriter: v.StateWriter,
		Self:        v.ID(),
		Version:     v.cfg.Version,
		Binary:      v.cfg.Program.Digest,
		Warnings:    v.FleetWarnings,
		Backups:     v.Backups.VoterStatuses,
		InventoryDB: v.inventoryDB,
		Files:       v.cfg.Files,
		Stores:      v.stores,
		Advisories:  v.advisories,

		Absence:        v.Checks.Absence,
		LeaderWarnings: v.leaderWarnings,

		// quorumParts creates the puller and the assigner later, so method values would bind nil.
		Collect: func(ctx context.Context, node fleet.NodeID) (*inventory.Signed, error) {
			return v.puller.Pull(ctx, node, true)
		},
		Catalog: func(ctx context.Context) (*engine.Catalog, error) { return v.assigner.Catalog(ctx) },
		Runs: func(ctx context.Context, node fleet.NodeID, req *rpc.RunsRequest) (*rpc.RunsResponse, error) {
			return rpc.MethodRuns.Call(ctx, v.Member.RPC, rpc.Agent(node), req)
		},
		Prefetch: func(ctx context.Context, details []fleet.Digest) {
			v.copies.Prefetch(ctx, v.Member.Raft.Leader(), details)
		},

		Trail:      v.audit.Store,
		Notes:      v.audit.Notes,
		CheckAudit: v.checkAudit,
		TestSink:   v.notifier.Test,
		SignOn:     signOn,
		Appoint:    v.StateWriter.Appoint,
		RPC:        v.Member.RPC,
		AskFrom:    v.cfg.AskFrom,
		Lost:       v.LostAfter(),
		Now:        v.cfg.Now,
		FleetTime:  v.Stamp,
		Logger:     v.Log("api"),
	})

	v.Handlers = rpc.NewServer(v.Log("rpc"), rpc.Methods, admission.PeerOf)
	v.Parts = v.quorumParts()
	v.registerRPC(v.Handlers)
	signOn.Answer(v.Handlers)
	part.RegisterHandlers(v.Handlers, v.Parts)
}

// newResponder builds the handler of heartbeats, which needs the puller and the assigner.
func (v *Voter) newResponder() *heartbeatreply.Responder {
	return heartbeatreply.New(heartbeatreply.Config{
		Self:         v.cfg.Self,
		View:         v.cfg.View,
		Member:       v.Member,
		Addresses:    v.cfg.Addresses,
		GossipKeys:   v.gossipKeys,
		Seen:         v.cfg.Seen,
		NextRoot:     v.cfg.NextRoot,
		Version:      v.cfg.Version,
		HostsPerBeat: v.cfg.HostsPerBeat,
		Reach:        v.reach,
		Puller:       v.puller,
		Assigner:     v.assigner,
		Now:          v.cfg.Now,
	})
}

// prepareStore creates the Raft stores, but only for a fleet that is being initialized. In any
// other case a missing store means data loss, and quorum.Open fails.
func (v *Voter) prepareStore() (genesis []byte, err error) {
	genesis, err = os.ReadFile(v.File(enrollment.GenesisFile))
	if errors.Is(err, fs.ErrNotExist) || v.cfg.Memory {
		return genesis, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read genesis: %w", err)
	}

	_, err = os.Stat(v.File("quorum"))
	if err == nil {
		return genesis, nil // an earlier start created the stores
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return genesis, err
	}

	const bootstrap = true // this host becomes the only voter
	return genesis, quorum.Create(v.File("quorum"), bootstrap, v.ID())
}

// keyGrace returns how long a gossip key rotation waits for hosts that lack the new key.
func (v *Voter) keyGrace() time.Duration {
	if v.cfg.Fast {
		return time.Minute
	}
	return 10 * time.Minute
}

func (v *Voter) raftTiming() quorum.Timing {
	switch {
	case v.cfg.Fast:
		return quorum.FastTiming
	case v.cfg.Crowded:
		return quorum.CrowdedTiming
	}
	return quorum.DefaultTiming.Times(v.cfg.RaftMultiplier)
}

// fetchAppliedIndex asks another quorum member for its applied index.
func (v *Voter) fetchAppliedIndex(ctx context.Context, node fleet.NodeID) (uint64, error) {
	resp, err := rpc.MethodApplied.Call(ctx, v.Member.RPC, rpc.QuorumHost(node), &rpc.Empty{})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}

// askVouch asks another quorum member whether this host's Raft store has lost data.
func (v *Voter) askVouch(ctx context.Context, node fleet.NodeID, s quorum.Standing) (quorum.Verdict, error) {
	req := &rpc.VouchRequest{Term: s.Term, Index: s.Index, Vote: s.Vote}
	resp, err := rpc.MethodVouch.Call(ctx, v.Member.RPC, rpc.QuorumHost(node), req)
	if err != nil {
		return quorum.Verdict{}, err
	}
	return quorum.Verdict{Missing: resp.Missing, Nonvoter: resp.Nonvoter}, nil
}
