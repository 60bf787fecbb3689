package truststore

import (
	"bytes"
	"context"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/agenttest"
	"fleet/node/agent/quorumrole"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/transport"
)

// A fixture is a host with a Store. Its port admits the agents that have a trusted issuer and were
// not removed.
type fixture struct {
	*agenttest.Host
	t     *testing.T
	store *Store

	admissions, heartbeats atomic.Int32
}

func withStore(t *testing.T, test func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		h := agenttest.New(t)
		f := &fixture{Host: h, t: t}
		h.Admit = func(_ transport.Proto, peer identity.Peer) error {
			f.admissions.Add(1)
			if !h.Self.Trust().Issuer(peer.Issuer, time.Now()) || h.View.IsRemoved(peer.Node) {
				return fleet.Errorf(fleet.Denied, "not admitted")
			}
			return nil
		}

		clock := presence.NewClock(time.Now, func() ([]fleet.NodeID, int) { return h.Self.Voters(), 1 })
		beats := presence.NewBeats(presence.BeatsConfig{
			Voters: h.Self.Voters, Leader: h.Self.ID, Clock: clock, Now: time.Now, Logger: h.Logger, Interval: 24 * time.Hour,
			Send: func(context.Context, fleet.NodeID) (time.Time, error) {
				f.heartbeats.Add(1)
				return time.Now(), nil
			},
		})
		role := quorumrole.New(quorumrole.Config{Self: h.Self, Member: h.Member, Beats: beats, Now: time.Now, Logger: h.Logger})
		f.store = New(Config{
			Self: h.Self, Member: h.Member, Role: role, Transport: h.Transport, Ring: agenttest.NoRing,
			Beats: beats, Clock: clock, Logger: h.Logger,
		})
		test(t, f)
	})
}

func unchanged(*identity.Trust) {}

func replaceIssuer(trust *identity.Trust) {
	trust.Issuers[0].Key = agenttest.Key("new issuer").Public()
}

// numbered returns a trust.json that the first root key has signed.
func (f *fixture) numbered(epoch, version uint32) *identity.Trust {
	return f.NextTrust(f.Root, func(trust *identity.Trust) { trust.Epoch, trust.Version = epoch, version })
}

// rotated returns the next trust.json, signed by a successor of the first root key.
func (f *fixture) rotated() *identity.Trust {
	held, next := f.Self.Trust(), agenttest.Key("second root")
	approval := identity.Approvals{Root: held.ApproveRoot(f.Root, next.Public())}
	succession, err := held.Succeed(f.Root.Public(), "acme", next, approval, time.Now())
	testcheck.NoError(f.t, err)
	return f.NextTrust(next, func(trust *identity.Trust) { trust.Succession = succession })
}

func (f *fixture) adopt(trust *identity.Trust) {
	f.t.Helper()
	testcheck.NoError(f.t, f.store.Adopt(trust.Raw()))
}

// wantHeld checks the trust.json that the host uses, and the one that it would load after a restart.
func (f *fixture) wantHeld(want *identity.Trust) {
	f.t.Helper()
	saved, err := f.Self.Dir().Trust(f.Root.Public())
	testcheck.NoError(f.t, err)

	for where, got := range map[string]*identity.Trust{"in memory": f.Self.Trust(), "on disk": saved} {
		if !bytes.Equal(got.Raw(), want.Raw()) {
			f.t.Errorf("%s: got the trust.json of epoch %d, version %d; want the one of epoch %d, version %d",
				where, got.Epoch, got.Version, want.Epoch, want.Version)
		}
	}
}

func (f *fixture) connect(p transport.Proto) *transport.Conn {
	return f.Connect("web1", "10.0.0.7", p).(*transport.Conn)
}

func (f *fixture) wantOpen(when string, conn *transport.Conn, want bool) {
	f.t.Helper()
	synctest.Wait()
	if got := !isClosed(conn.Done()); got != want {
		f.t.Errorf("%s: the connection is open: %t, want %t", when, got, want)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A host that has epoch 2, version 5 adopts only a newer trust.json, and announces only that.
func TestAdoptsOnlyNewer(t *testing.T) {
	for _, test := range []struct {
		name           string
		epoch, version uint32
		adopted        bool
	}{
		{"next version", 2, 6, true},
		{"next epoch with a lower version", 3, 2, true},
		{"same version", 2, 5, false},
		{"earlier version", 2, 4, false},
		{"earlier epoch with a higher version", 1, 9, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			withStore(t, func(t *testing.T, f *fixture) {
				held, offered := f.numbered(2, 5), f.numbered(test.epoch, test.version)
				f.adopt(held)
				changed := f.store.TrustChanged()

				f.adopt(offered)

				if test.adopted {
					f.wantHeld(offered)
				} else {
					f.wantHeld(held)
				}
				if got := isClosed(changed); got != test.adopted {
					t.Errorf("a change was announced: %t, want %t", got, test.adopted)
				}
			})
		})
	}
}

// Any peer can offer a trust.json, so only the root key's signature makes it valid.
func TestRejectsInvalidFiles(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		held, valid := f.Self.Trust(), f.numbered(1, 2)
		other := agenttest.New(t)

		for name, raw := range map[string][]byte{
			"another fleet's": other.NextTrust(other.Root, unchanged).Raw(),
			"truncated":       valid.Raw()[:len(valid.Raw())/2],
			"not JSON":        []byte("trust me"),
		} {
			if err := f.store.Adopt(raw); err == nil {
				t.Errorf("%s: Adopt succeeded, want an error", name)
			}
			if err := f.store.SyncTrust(raw); err == nil {
				t.Errorf("%s: SyncTrust succeeded, want an error", name)
			}
			f.store.Offer(raw)
			f.wantHeld(held)
		}

		f.store.Offer(valid.Raw())
		f.wantHeld(valid)
	})
}

// A host must not act on a trust.json that a restart would take back.
func TestKeepsTrustThatCannotBeSaved(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		held, next := f.Self.Trust(), f.numbered(1, 2)
		path := f.Self.File("trust.json")
		testcheck.NoError(t, os.Remove(path))
		testcheck.NoError(t, os.MkdirAll(path+"/in the way", 0o700))

		err := f.store.Adopt(next.Raw())

		if got := f.Self.Trust(); err == nil || got != held {
			t.Errorf("got version %d and the error %v, want version %d and an error", got.Version, err, held.Version)
		}
	})
}

// After a rotation, the former root key cannot take the host back, even with a later epoch.
func TestFormerRootKeyIsPowerless(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		rotated, byFormerKey := f.rotated(), f.numbered(9, 9)
		f.adopt(rotated)

		f.adopt(byFormerKey)

		f.wantHeld(rotated)
		if got := f.store.Warnings(); len(got) != 0 {
			t.Errorf("got the warnings %v, want none", got)
		}
	})
}

// The binary that an upgrade may roll back to cannot read a succession, so the first one has to wait.
func TestRotationWaitsForUpgrade(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		f.Unconfirmed = true
		ordinary := f.numbered(1, 2)
		f.adopt(ordinary)
		rotated := f.rotated()

		f.adopt(rotated)
		f.wantHeld(ordinary)

		f.Unconfirmed = false
		f.adopt(rotated)
		f.wantHeld(rotated)
	})
}

// A host was restored from a backup that is older than a rotation. It keeps its later epoch, and
// warns until the newer root key has signed that epoch too.
func TestWarnsOfLaterRootKey(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		rotated, restored := f.rotated(), f.numbered(2, 2)
		f.adopt(restored)

		f.adopt(rotated)

		f.wantHeld(restored)
		if got := f.store.Warnings(); len(got) != 1 {
			t.Errorf("got the warnings %v, want one about the root key", got)
		}

		f.adopt(f.NextTrust(agenttest.Key("second root"), func(trust *identity.Trust) { trust.Succession = rotated.Succession }))
		if got := f.store.Warnings(); len(got) != 0 {
			t.Errorf("with the newer root key: got the warnings %v, want none", got)
		}
	})
}

// A voter that a recovery has left out must stop acting as one.
func TestRecoveryEndsMembership(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		f.Follow()

		f.adopt(f.NextTrust(f.Root, func(trust *identity.Trust) {
			trust.Epoch++
			trust.Voters = []identity.TrustVoter{agenttest.Voter("ctl1")}
		}))

		if !f.Member().Ending.Load() {
			t.Error("the host stays in the quorum, want it to leave")
		}
	})
}

// A host outside the quorum at once closes the connections that a new trust.json does not permit.
func TestAgentClosesConnectionsAtOnce(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		conn := f.connect(transport.RPC)

		f.adopt(f.NextTrust(f.Root, unchanged))
		f.wantOpen("with the same issuer", conn, true)

		f.adopt(f.NextTrust(f.Root, replaceIssuer))
		f.wantOpen("without its issuer", conn, false)
	})
}

// A member keeps such connections for the whole grace period, so that hosts can renew over them.
func TestMemberClosesConnectionsAfterGrace(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		f.Follow()
		conn := f.connect(transport.Duplex)
		f.Run(f.store.Run)
		time.Sleep(recheckEvery - time.Second) // the next scheduled check would cut the period short

		f.adopt(f.NextTrust(f.Root, replaceIssuer))

		time.Sleep(Grace - time.Millisecond)
		f.wantOpen("during the grace period", conn, true)
		time.Sleep(time.Millisecond)
		f.wantOpen("after the grace period", conn, false)
	})
}

// Nothing announces that an issuing key has expired, so every host checks on a schedule.
func TestExpiredIssuerClosesConnections(t *testing.T) {
	for role, become := range map[string]func(*fixture){"agent": func(*fixture) {}, "member": (*fixture).Follow} {
		withStore(t, func(t *testing.T, f *fixture) {
			become(f)
			const overlap = 2 * settleTime
			f.ChangeTrust(func(trust *identity.Trust) { trust.Issuers[0].Until = time.Now().Add(overlap).UnixNano() })
			conn := f.connect(transport.Duplex)
			f.Run(f.store.Run)

			time.Sleep(overlap)
			f.wantOpen(role+", during the overlap", conn, true)
			time.Sleep(recheckEvery)
			f.wantOpen(role+", after the overlap", conn, false)
		})
	}
}

// A member stops looking up duplex connections while no host is removed, but a removal still closes them.
func TestRemovalClosesDuplexConnection(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		f.Follow()
		conn := f.connect(transport.Duplex)
		f.Run(f.store.Run)
		time.Sleep(2*settleTime + time.Second)

		f.admissions.Store(0)
		time.Sleep(recheckEvery)
		if got := f.admissions.Load(); got != 0 {
			t.Errorf("the connection was looked up %d times, want 0 without a removal", got)
		}
		f.wantOpen("before the removal", conn, true)

		f.Remove("web1")
		time.Sleep(recheckEvery)
		f.wantOpen("after the removal", conn, false)
	})
}

// An order needs fleet time, so a host that has none sends a heartbeat at once. It also adopts the
// trust.json that came with the order.
func TestSyncTrust(t *testing.T) {
	withStore(t, func(t *testing.T, f *fixture) {
		f.Run(f.store.cfg.Beats.Run)
		wantHeartbeats := func(when string, want int32) {
			t.Helper()
			synctest.Wait()
			f.heartbeats.Store(0)
			testcheck.NoError(t, f.store.SyncTrust(nil))
			synctest.Wait()
			if got := f.heartbeats.Load(); got != want {
				t.Errorf("%s: got %d heartbeats, want %d", when, got, want)
			}
		}

		wantHeartbeats("with fleet time", 0)
		time.Sleep(presence.MaxAge + time.Second)
		wantHeartbeats("without fleet time", 1)

		next := f.numbered(1, 2)
		testcheck.NoError(t, f.store.SyncTrust(next.Raw()))
		f.wantHeld(next)
	})
}
