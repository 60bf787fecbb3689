package statewriter

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

func quorumChange(req fleet.ChangeQuorumRequest) request {
	return call("ada", ops.ChangeQuorum.Name, req)
}

// wantVoters checks the voters in a member's Raft configuration.
func wantVoters(t *testing.T, m *member, want ...string) {
	t.Helper()
	ids, err := m.currentVoters()
	testcheck.NoError(t, err)

	var got []string
	for _, id := range ids {
		got = append(got, m.cfg.FSM.Store().NodeName(id))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the voters are %v, want %v", got, want)
	}
}

// The fleet has three voters and version 2 of trust.json. A change that is outdated, unsigned or unsafe is
// rejected before anything is written.
func TestRejectedQuorumChanges(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		_, ctl3 := l.addVoters()
		reject := func(req fleet.ChangeQuorumRequest, kind fleet.Kind, message string) {
			t.Helper()
			l.wantRejected(quorumChange(req), kind, message)
		}
		alone := trustOf(3, "ctl1")

		// This is signed with the root key of another fleet.
		foreign := alone
		foreign.Fleet = fleet.IDOf(keyOf("other root").Public())
		raw, err := identity.SignTrust(keyOf("other root"), foreign)
		testcheck.NoError(t, err)
		reject(fleet.ChangeQuorumRequest{Trust: raw}, fleet.Unauthenticated, "")

		// Another change came first.
		reject(fleet.ChangeQuorumRequest{Trust: l.signTrust(trustOf(2, "ctl1"))}, fleet.Conflict, "the fleet has version 2")
		reject(fleet.ChangeQuorumRequest{Trust: l.signTrust(alone), After: 1}, fleet.Conflict, "based on version 1")

		recovered := alone
		recovered.Epoch++
		reject(fleet.ChangeQuorumRequest{Trust: l.signTrust(recovered)}, fleet.Conflict, "only a forced recovery")

		// Only the root key removes a voter.
		reject(fleet.ChangeQuorumRequest{Remove: []fleet.NodeID{idOf("ctl2")}}, fleet.Invalid, "ctl2 is a voter")

		// A new voter must be a candidate, and accept connections.
		withWeb1 := fleet.ChangeQuorumRequest{Trust: l.signTrust(trustOf(3, "ctl1", "ctl2", "web1"))}
		reject(withWeb1, fleet.Invalid, "web1, which is not a voter or a candidate")
		l.cfg.Probe = func(context.Context, fleet.NodeID) (time.Duration, error) { return 0, errors.New("filtered") }
		reject(withWeb1, fleet.Conflict, "ctl1 cannot connect to web1")

		// Nothing could be committed if an offline host were the only voter.
		ctl3.disconnect()
		offlineOnly := l.signTrust(trustOf(3, "ctl3"))
		reject(fleet.ChangeQuorumRequest{Trust: offlineOnly}, fleet.Conflict, "leaving no quorum")
		next, err := identity.ParseTrust(offlineOnly, keyOf("root").Public())
		testcheck.NoError(t, err)
		const force = true
		testcheck.NoError(t, l.checkMajority(t.Context(), next, nil, force))

		wantVoters(t, l.member, "ctl1", "ctl2", "ctl3")
	})
}

// A change that was committed can be sent again, and an eligible host can be removed without the root key.
func TestQuorumChangesWithoutNewTrust(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.makeEligible("web1")
		l.makeEligible("web2")
		again := fleet.ChangeQuorumRequest{Trust: l.cfg.FSM.Store().Trust().Raw(), Remove: []fleet.NodeID{idOf("web1")}}

		var got fleet.ChangeQuorumResult
		l.mustAnswer(quorumChange(again), &got)

		if got.TrustVersion != 1 {
			t.Errorf("trust.json has version %d, want still 1", got.TrustVersion)
		}
		if want := []fleet.NodeID{idOf("web2")}; !slices.Equal(got.Eligible, want) {
			t.Errorf("the eligible hosts are %v, want %v", got.Eligible, want)
		}
	})
}

// A host must not be removed while it is being promoted, so removals and other quorum changes wait for a
// change in progress. They give up before the client does.
func TestOneQuorumChangeAtATime(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		removal := call("ada", ops.DeregisterManagedInstance.Name, entry.DeregisterManagedInstanceV1{InstanceId: string(idOf("web1"))})
		done, err := l.lockMembership(t.Context())
		testcheck.NoError(t, err)

		l.wantRejected(quorumChange(fleet.ChangeQuorumRequest{}), fleet.Conflict, "another quorum change is in progress")
		l.wantRejected(removal, fleet.Conflict, "another quorum change is in progress")

		time.AfterFunc(time.Second, done)
		l.mustSend(removal)
	})
}

// A candidate must be able to read the log, and must take its certificates before it receives the log.
func TestCandidates(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.network.rpc.Serve(t, idOf("web1"), func(s *rpc.Server) {
			rpc.MethodCandidate.Handle(s, func(context.Context, identity.Peer, *rpc.CandidateRequest) (*rpc.CandidateResponse, error) {
				return &rpc.CandidateResponse{Candidate: []byte("keys"), Level: entry.MaxLevel - 1}, nil
			})
			rpc.MethodInstallQuorum.Handle(s, func(context.Context, identity.Peer, *rpc.InstallQuorumRequest) (*rpc.Empty, error) {
				return nil, fleet.Errorf(fleet.Invalid, "not for my key")
			})
		})
		candidate := func(host string) error {
			_, err := l.Candidate(t.Context(), idOf(host), false)
			return err
		}

		testcheck.Error(t, candidate("absent"), fleet.NotFound, "not found")
		testcheck.Error(t, candidate("web2"), fleet.Unavailable, "cannot fetch the keys that web2")
		testcheck.Error(t, candidate("web1"), fleet.Conflict, "it could not read the log")

		web1 := fleet.NewVoter{InstanceId: idOf("web1"), QuorumCertificate: []byte("quorum"), IssuerCertificate: []byte("issuer")}
		l.wantRejected(quorumChange(fleet.ChangeQuorumRequest{Candidates: []fleet.NewVoter{web1}}), fleet.Invalid, "not for my key")
		eligible, err := l.Eligible(t.Context())
		testcheck.NoError(t, err)
		if len(eligible) != 0 {
			t.Errorf("the eligible hosts are %v, want none", eligible)
		}
	})
}

// A leader failed after it committed trust.json. Raft's voters then follow that file.
func TestReconcile(t *testing.T) {
	t.Parallel()
	withLeader(t, "removes former voters", func(t *testing.T, l *leader) {
		l.addVoters()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		l.commitTrust(trustOf(3, "ctl1"))

		l.Reconcile(ctx)

		wantVoters(t, l.member, "ctl1")
	})

	withLeader(t, "gives no vote to a host without the log", func(t *testing.T, l *leader) {
		l.makeEligible("web1")
		l.makeEligible("web2")
		l.commitTrust(trustOf(2, "ctl1", "web1", "web2"))

		testcheck.Error(t, l.reconcile(t.Context()), fleet.Unavailable, "has not caught up")

		wantVoters(t, l.member, "ctl1")
	})

	withLeader(t, "a leaving leader lets its successor finish", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		l.commitTrust(trustOf(3, "ctl2"))

		testcheck.Error(t, l.reconcile(t.Context()), fleet.NotLeader, "ctl1 is no longer the leader")
		time.Sleep(time.Second)
		testcheck.NoError(t, ctl2.reconcile(t.Context()))

		wantVoters(t, ctl2, "ctl2")
	})
}

// Certificates do not expire, so the quorum records which key an eligible host has now.
// Among several voters, a Marks entry also lets the new member confirm its state with the others.
func TestAdmittedHostHasARecordedKey(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.addVoters()
		l.network.rpc.Serve(t, idOf("web1"), func(s *rpc.Server) {
			rpc.MethodInstallQuorum.Handle(s, func(context.Context, identity.Peer, *rpc.InstallQuorumRequest) (*rpc.Empty, error) {
				return &rpc.Empty{}, nil
			})
		})
		certificate, err := identity.NewRootCertificate(keyOf("web1 quorum"), "test", time.Now()) // only its key is read
		testcheck.NoError(t, err)
		web1 := fleet.NewVoter{InstanceId: idOf("web1"), QuorumCertificate: certificate, IssuerCertificate: certificate}

		l.mustSend(quorumChange(fleet.ChangeQuorumRequest{Candidates: []fleet.NewVoter{web1}}))

		servers, err := l.cfg.Quorum.Servers()
		testcheck.NoError(t, err)
		if eligible := (quorum.Server{ID: idOf("web1"), Key: keyOf("web1 quorum").Public()}); !slices.Contains(servers, eligible) {
			t.Errorf("the quorum is %+v, want it to have %+v", servers, eligible)
		}
		if marks := l.cfg.FSM.Store().Marks(); len(marks) != 3 {
			t.Errorf("the state has %d marks, want one for each of the 3 voters", len(marks))
		}
	})
}

// Two hosts became eligible before keys were recorded. The leader asks each for its key, but does not bring
// back the one that an operator removes in the meantime.
func TestMissingKeysAreRecorded(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		for _, host := range []string{"web1", "web2"} {
			testcheck.NoError(t, l.cfg.Quorum.AddNonvoter(t.Context(), idOf(host), fleet.PublicKey{}))
			quorumKey, issuerKey := keyOf(host+" quorum"), keyOf(host+" issuer")
			keys, err := identity.NewCandidate(identity.Candidate{
				Fleet: l.cfg.FSM.Store().Fleet().ID, Node: idOf(host), Quorum: quorumKey.Public(), Issuer: issuerKey.Public(),
			}, keyOf(host), quorumKey, issuerKey)
			testcheck.NoError(t, err)

			answer := func(ctx context.Context, _ identity.Peer, _ *rpc.CandidateRequest) (*rpc.CandidateResponse, error) {
				var err error
				if host == "web2" {
					err = l.cfg.Quorum.RemoveServer(ctx, idOf(host))
				}
				return &rpc.CandidateResponse{Candidate: keys}, err
			}
			l.network.rpc.Serve(t, idOf(host), func(s *rpc.Server) { rpc.MethodCandidate.Handle(s, answer) })
		}

		testcheck.NoError(t, l.recordMissingKeys(t.Context()))

		servers, err := l.cfg.Quorum.Servers()
		testcheck.NoError(t, err)
		got := slices.DeleteFunc(servers, func(s quorum.Server) bool { return s.Voter })
		if want := []quorum.Server{{ID: idOf("web1"), Key: keyOf("web1 quorum").Public()}}; !slices.Equal(got, want) {
			t.Errorf("the eligible hosts are %+v, want %+v", got, want)
		}
	})
}

// A candidate that does not get the log is given up. If it reports that it cannot connect to the leader,
// that is the error, and it comes early.
func TestCandidateThatDoesNotCatchUp(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.network.rpc.Serve(t, idOf("web1"), func(s *rpc.Server) {
			rpc.MethodDialBack.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.DialBackResponse, error) {
				return &rpc.DialBackResponse{TCP: false}, nil
			})
		})
		ctx, cancel := context.WithTimeout(t.Context(), 3*probeTime)
		defer cancel()

		testcheck.Error(t, l.awaitCandidate(ctx, idOf("web1")), fleet.Conflict, "web1 cannot connect to ctl1")
		testcheck.Error(t, l.awaitCandidate(ctx, idOf("web2")), fleet.Unavailable, "web2 has not caught up")
	})
}

// A leaving voter may have the only copy of a file, so a failed copy stops the change. A voter that is
// offline must not block its own removal.
func TestFilesOfLeavingVoters(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		_, ctl3 := l.addVoters()
		l.cfg.TakeOver = func(context.Context) error { return fleet.Errorf(fleet.Unavailable, "the copy failed") }
		current, next := l.cfg.FSM.Store().Trust(), trustOf(3, "ctl1", "ctl2", "web1")

		testcheck.Error(t, l.copyLeavingVoterFiles(t.Context(), current, &next), fleet.Unavailable, "the copy failed")

		ctl3.disconnect()
		testcheck.NoError(t, l.copyLeavingVoterFiles(t.Context(), current, &next))
	})
}
