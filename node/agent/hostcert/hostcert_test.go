package hostcert

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/agenttest"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/protocol/voterplan"
)

const day = 24 * time.Hour

// A fixture is a host with Credentials. Its trust.json has three voters, which are off.
type fixture struct {
	*agenttest.Host
	t           *testing.T
	credentials *Credentials
	network     rpctest.Net
	renewals    atomic.Int32 // requests that the voters have answered
}

func withCredentials(t *testing.T, test func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		h := agenttest.New(t)
		h.ChangeTrust(func(trust *identity.Trust) {
			trust.Voters = []identity.TrustVoter{agenttest.Voter("ctl1"), agenttest.Voter("ctl2"), agenttest.Voter("ctl3")}
		})
		role := quorumrole.New(quorumrole.Config{Self: h.Self, Member: h.Member, Beats: presence.NewBeats(presence.BeatsConfig{})})

		f := &fixture{Host: h, t: t}
		f.credentials = New(Config{
			Self: h.Self, View: h.View, Addresses: h.Addresses, Life: h.Life, Ring: agenttest.NoRing, Record: h.Record,
			Trust: truststore.New(truststore.Config{
				Self: h.Self, Member: h.Member, Role: role, Transport: h.Transport, Ring: agenttest.NoRing, Logger: h.Logger,
			}),
			RPC:        f.network.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: h.Self.ID()}),
			WallClocks: presence.NewClock(time.Now, func() ([]fleet.NodeID, int) { return h.Self.Voters(), 1 }),
			Now:        time.Now, Logger: h.Logger,
		})
		test(t, f)
	})
}

// record returns a node record that is signed at the given time.
func (f *fixture) record(issuer *enrollment.Identity, node fleet.NodeID, at time.Time) []byte {
	record, err := enrollment.SignRecord(issuer.Key, node, agenttest.Address, Cell, at)
	testcheck.NoError(f.t, err)
	return record
}

// renewal returns a voter's response with a new certificate for key.
func (f *fixture) renewal(key identity.PrivateKey, issuer *enrollment.Identity) *rpc.RenewResponse {
	chain := f.AgentCertificate(key, issuer).Certificate
	return &rpc.RenewResponse{Certificate: chain[0], Issuer: chain[1], Root: chain[2], NodeRecord: f.record(issuer, f.Self.ID(), time.Now())}
}

// startVoter starts the voter at an index of trust.json. It renews the host's certificate as one for key.
func (f *fixture) startVoter(index int, key identity.PrivateKey, issuer *enrollment.Identity) {
	f.network.Serve(f.t, f.Self.Voters()[index], func(s *rpc.Server) {
		rpc.MethodRenew.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.RenewResponse, error) {
			f.renewals.Add(1)
			return f.renewal(key, issuer), nil
		})
	})
}

func (f *fixture) wantRenewals(when string, want int32) {
	f.t.Helper()
	synctest.Wait()
	if got := f.renewals.Load(); got != want {
		f.t.Errorf("%s: got %d renewals, want %d", when, got, want)
	}
}

// wantCertificate checks the certificate that the host presents, and the one that it would load after a restart.
func (f *fixture) wantCertificate(which string, want []byte) {
	f.t.Helper()
	saved, err := f.Self.Dir().LoadIdentity(enrollment.Agent)
	testcheck.NoError(f.t, err)

	inMemory, onDisk := bytes.Equal(f.Self.AgentCert().Certificate[0], want), bytes.Equal(saved.Chain[0], want)
	if !inMemory || !onDisk {
		f.t.Errorf("the host has %s in memory: %t, on disk: %t; want both", which, inMemory, onDisk)
	}
}

// wantRecord is like wantCertificate, for the node record.
func (f *fixture) wantRecord(which string, want []byte) {
	f.t.Helper()
	saved, err := os.ReadFile(f.Self.File("keys/node.record"))
	testcheck.NoError(f.t, err)

	inMemory, onDisk := bytes.Equal(f.credentials.Record(), want), bytes.Equal(saved, want)
	if !inMemory || !onDisk {
		f.t.Errorf("the host has %s in memory: %t, on disk: %t; want both", which, inMemory, onDisk)
	}
}

// wantSpread checks that none of 100 hosts is due at first, only some are halfway, and all are at last.
func wantSpread(t *testing.T, first, last time.Duration, due func(node fleet.NodeID, after time.Duration) bool) {
	t.Helper()
	count := func(after time.Duration) (hosts int) {
		for i := range 100 {
			if due(fleet.NodeID(fmt.Sprint("host", i)), after) {
				hosts++
			}
		}
		return hosts
	}

	atFirst, halfway, atLast := count(first), count((first+last)/2), count(last)
	if atFirst != 0 || halfway < 30 || halfway > 70 || atLast != 100 {
		t.Errorf("%d, %d and %d hosts are due after %v, halfway and after %v; want 0, about 50 and 100", atFirst, halfway, atLast, first, last)
	}
}

// Hosts that enrolled together renew between two thirds and five sixths of their certificates' life.
func TestRenewalsAreSpread(t *testing.T) {
	issued := time.Unix(1e9, 0)

	wantSpread(t, 20*day, 25*day, func(node fleet.NodeID, after time.Duration) bool {
		return RenewalDue(node, issued, issued.Add(30*day), issued.Add(after))
	})
}

// Hosts leave a retired issuing key between one and four days after the rotation, well within its overlap.
func TestIssuerDue(t *testing.T) {
	rotated := time.Unix(1e9, 0)
	current, retired, unlisted := fleet.PublicKey{1}, fleet.PublicKey{2}, fleet.PublicKey{3}
	trust := &identity.Trust{Issuers: []identity.TrustIssuer{
		{Key: current},
		{Key: retired, Until: rotated.Add(voterplan.IssuerOverlap).UnixNano()},
	}}

	wantSpread(t, day, 4*day, func(node fleet.NodeID, after time.Duration) bool {
		return IssuerDue(node, trust, retired, rotated.Add(after))
	})
	if IssuerDue("host", trust, current, rotated.Add(365*day)) {
		t.Error("a current issuer is due, want it never to be")
	}
	if !IssuerDue("host", trust, unlisted, rotated) {
		t.Error("an unlisted issuer is not due, want it due at once")
	}
}

// A host installs a valid renewal. Voters before 0.4.0 send no root certificate with it.
func TestInstallsRenewal(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		for _, root := range [][]byte{f.Self.Info().RootCertificate, nil} {
			time.Sleep(time.Hour)
			renewal := f.renewal(f.Self.Key(), f.Issuer)
			renewal.Root = root

			testcheck.NoError(t, f.credentials.Install(renewal))

			f.wantCertificate("the new certificate", renewal.Certificate)
			f.wantRecord("the new record", renewal.NodeRecord)
		}
	})
}

// A faulty voter must not be able to replace a working certificate with a useless one.
func TestRejectsInvalidRenewal(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		held := f.Self.AgentCert().Certificate[0]
		expired := f.renewal(f.Self.Key(), f.Issuer)
		time.Sleep(identity.AgentValidity + day)

		damaged := f.renewal(f.Self.Key(), f.Issuer)
		damaged.Certificate = damaged.Certificate[1:]
		wrongIssuer := f.renewal(f.Self.Key(), f.Issuer)
		wrongIssuer.Issuer = f.NewIssuer("other").Chain[0]

		for name, renewal := range map[string]*rpc.RenewResponse{
			"expired":                  expired,
			"damaged":                  damaged,
			"not signed by its issuer": wrongIssuer,
			"for another key":          f.renewal(agenttest.Key("web1"), f.Issuer),
			"from another fleet":       f.renewal(f.Self.Key(), agenttest.New(t).Issuer),
		} {
			if err := f.credentials.Install(renewal); err == nil {
				t.Errorf("%s: the renewal was installed, want an error", name)
			}
			f.wantCertificate("its old certificate", held)
			f.wantRecord("its old record", f.Record)
		}
	})
}

// A renewal fails only if no voter gives a valid certificate.
func TestRenewalTriesEveryVoter(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		f.startVoter(1, agenttest.Key("wrong"), f.Issuer)
		if err := f.credentials.RenewRecord(t.Context()); err == nil {
			t.Error("renewed with one faulty voter and two that are off, want an error")
		}

		f.startVoter(2, f.Self.Key(), f.Issuer)
		if err := f.credentials.RenewRecord(t.Context()); err != nil {
			t.Errorf("got %q, want a renewal by the last voter", err)
		}
	})
}

// A running host renews its certificate of 30 days once, between days 20 and 25.
func TestRenewsWhenDue(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		f.startVoter(0, f.Self.Key(), f.Issuer)
		f.Life.MarkReady()
		f.Run(f.credentials.Run)

		time.Sleep(19 * day)
		f.wantRenewals("after 19 days", 0)
		time.Sleep(7 * day)
		f.wantRenewals("after 26 days", 1)
	})
}

// A host whose certificate is due waits for its first contact with a voter, and retries after a failure.
func TestRetriesRenewal(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		time.Sleep(26 * day)
		f.startVoter(0, agenttest.Key("wrong"), f.Issuer)
		f.Run(f.credentials.Run)
		f.wantRenewals("before the host is ready", 0)

		f.Life.MarkReady()
		f.wantRenewals("once it is ready", 1)

		time.Sleep(renewRetry)
		f.wantRenewals("after the retry delay", 2)
	})
}

// When trust.json drops a host's issuer, the host renews before the voters close its connections.
func TestRenewsWithinGrace(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		issuer := f.NewIssuer("new issuer")
		f.startVoter(0, f.Self.Key(), issuer)
		f.Life.MarkReady()
		f.Run(f.credentials.Run)
		time.Sleep(time.Minute)

		next := f.NextTrust(f.Root, func(trust *identity.Trust) { trust.Issuers[0].Key = issuer.Key.Public() })
		testcheck.NoError(t, f.credentials.cfg.Trust.Adopt(next.Raw()))
		time.Sleep(truststore.Grace / 2)

		f.wantRenewals("halfway through the grace period", 1)
		if got, want := f.credentials.IssuedBy(), issuer.Key.Public(); got != want {
			t.Errorf("the certificate is issued by %s, want %s", got.Fingerprint(), want.Fingerprint())
		}
	})
}

// A certificate that cannot be saved is not used, so that the host tries again before the saved one expires.
func TestKeepsCertificateIfSavingFails(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		held, path := f.Self.AgentCert(), f.Self.File("keys/agent.crt")
		testcheck.NoError(t, os.Remove(path))
		testcheck.NoError(t, os.MkdirAll(path+"/in the way", 0o700))

		err := f.credentials.Install(f.renewal(f.Self.Key(), f.Issuer))

		if switched := f.Self.AgentCert() != held; err == nil || switched {
			t.Errorf("got the error %v and switched: %t, want an error and the old certificate", err, switched)
		}
	})
}
