package hosts

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"golang.org/x/crypto/chacha20poly1305"

	"fleet/gossip"
	"fleet/node/cluster/crosscheck"
	"fleet/node/fleet"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// forger is an attacker with a stolen gossip key, who can encrypt packets as members do.
type forger struct {
	t      *testing.T
	socket net.PacketConn
	key    []byte
	label  []byte
}

func newForger(f *sim.Fleet, host *memnet.Host, stolenFrom string) *forger {
	f.T.Helper()
	p, err := host.ListenPacket(0)
	testcheck.NoError(f.T, err)
	n := f.Nodes[stolenFrom]
	keys, err := n.Self.Dir().GossipKeys()
	testcheck.NoError(f.T, err)
	return &forger{t: f.T, socket: p, key: keys[0], label: []byte("fleet gossip v1/" + string(n.Self.Fleet()) + "/")}
}

// memberlist's message types and fields.
const (
	deadMsg    = 5
	suspectMsg = 3
	aliveMsg   = 4
)

type (
	accuse struct {
		Incarnation uint32
		Node        string
		From        string
	}
	claimAlive struct {
		Incarnation uint32
		Node        string
		Addr        []byte
		Port        uint16
		Meta        []byte
		Vsn         []uint8
	}
)

// say sends one memberlist message to a host, encrypted with the stolen key.
func (f *forger) say(kind byte, message any, to *memnet.Host) {
	f.t.Helper()
	plain := bytes.NewBuffer([]byte{kind})
	testcheck.NoError(f.t, codec.NewEncoder(plain, &codec.MsgpackHandle{}).Encode(message))

	aead, err := chacha20poly1305.NewX(f.key)
	testcheck.NoError(f.t, err)
	nonce := make([]byte, aead.NonceSize())
	_, err = rand.Read(nonce)
	testcheck.NoError(f.t, err)
	packet := append([]byte{1}, nonce...)
	packet = aead.Seal(packet, nonce, plain.Bytes(), f.label)

	_, err = f.socket.WriteTo(packet, &net.UDPAddr{IP: to.Addr().AsSlice(), Port: sim.Port})
	testcheck.NoError(f.t, err)
}

// ringOf returns how many gossip members a node considers alive, and how many it knows.
func ringOf(n *sim.Node) (alive, known int) {
	ring := n.Ring()
	if ring == nil {
		return 0, 0
	}
	for _, m := range ring.Members() {
		known++
		if m.State == gossip.Alive {
			alive++
		}
	}
	return alive, known
}

// awaitGossip waits until every member list includes every running host, and returns how long
// that took.
func awaitGossip(f *sim.Fleet, within time.Duration) time.Duration {
	f.T.Helper()
	start := time.Now()
	for {
		all := true
		for _, n := range f.Nodes {
			alive, _ := ringOf(n)
			all = all && alive == len(f.Nodes)
		}
		if all {
			return time.Since(start)
		}
		if time.Since(start) > within {
			for name, n := range f.Nodes {
				alive, known := ringOf(n)
				f.T.Logf("%s sees %d alive of %d", name, alive, known)
			}
			f.T.Fatalf("gossip has not converged after %s, want every host to see %d alive", within, len(f.Nodes))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// TestForgedGossip floods every host with messages forged with the gossip key: dead messages
// for all members with the highest and other incarnations, false addresses, old records, and
// 100,000 fake members. Commands must still reach every host, gossip must converge within a
// minute, and the hosts' state must stay bounded.
func TestForgedGossip(t *testing.T) {
	t.Parallel()
	testcheck.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 3)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)
		c := f.Client()
		defer c.Close()

		evil := f.Net.Host("10.0.6.6")
		thief := newForger(f, evil, "n6")
		var hosts []*memnet.Host
		records := map[string][]byte{}
		var ids []fleet.NodeID
		for name, h := range f.Hosts {
			hosts = append(hosts, h)
			ids = append(ids, f.Nodes[name].ID())
			records[string(f.Nodes[name].ID())] = f.Nodes[name].Credentials.Record()
		}

		// Use the real issuing key's ID, so that each record costs a signature verification.
		template := bytes.Clone(records[string(ids[0])])
		template[len(template)-1] ^= 1
		const ghosts = 100_000
		const each = 1000 // messages per second to every host

		// Rotate through the kinds of forgery. Meanwhile, send a command every five seconds, and check the
		// member lists every second.
		versions := []uint8{1, 5, 5, 1, 1, 1} // memberlist's protocol versions
		var commands []fleet.CommandID
		began, sent := time.Now(), 0
		for i := 0; sent < ghosts; i++ {
			for j, h := range hosts {
				who := string(ids[(i+j)%len(ids)])
				switch i % 6 {
				case 0:
					thief.say(deadMsg, accuse{1<<32 - 1, who, who}, h)
				case 1:
					thief.say(deadMsg, accuse{uint32(i), who, string(ids[j])}, h)
				case 2:
					thief.say(suspectMsg, accuse{1 << 31, who, string(ids[j])}, h)
				case 3:
					thief.say(aliveMsg, claimAlive{1 << 30, who, evil.Addr().AsSlice(), sim.Port, records[who], versions}, h)
				default:
					// A fake member: the template with another node ID and address.
					ghost := fmt.Sprintf("mi-%017x", sent)
					raw := bytes.Clone(template)
					node, err := hex.DecodeString(ghost[3:] + "0")
					testcheck.NoError(t, err)
					copy(raw[6:], node)
					addr := h.Addr().As16()
					copy(raw[15:31], addr[:])
					sent++
					thief.say(aliveMsg, claimAlive{1, ghost, h.Addr().AsSlice(), sim.Port, raw, versions}, h)
				}
			}

			if i%(5*each) == each {
				id := f.Send(c)
				commands = append(commands, id)
			}
			if i%each == 0 {
				for name, n := range f.Nodes {
					if _, known := ringOf(n); known > len(f.Hosts) {
						t.Errorf("%s knows %d members, want at most the %d hosts", name, known, len(f.Hosts))
					}
				}
			}
			time.Sleep(time.Second / each)
		}

		flood := time.Since(began)
		took := awaitGossip(f, time.Minute)
		for _, id := range commands {
			checkSuccesses(f, id, len(f.Hosts), string(id)+" during the flood")
		}

		// The flood must have been long enough, and must have reached each of the defenses.
		st := f.Nodes["n1"].Ring().Stats()
		t.Logf("flooded for %s with %d fake members; ran %d commands on all %d hosts; converged after %s; n1: %+v",
			flood, sent, len(commands), len(f.Hosts), took, st)
		if len(commands) < 4 {
			t.Errorf("%d commands were sent during the flood, want at least 4", len(commands))
		}
		if st.PacketsOver == 0 || st.ClaimsRefused == 0 || st.RecordsRefused == 0 {
			t.Errorf("n1 counted %+v, want some PacketsOver, ClaimsRefused and RecordsRefused", st)
		}
	})
}

// gossipKeysOf returns the gossip keys that a host uses.
func gossipKeysOf(f *sim.Fleet, name string) [][]byte {
	f.T.Helper()
	keys, err := f.Nodes[name].GossipKeys.Load()
	if err != nil {
		f.T.Error(err)
	}
	return keys
}

// TestGossipKeyAfterARemoval checks that removing a host rotates the gossip key within
// minutes, so that its packets are rejected. No member may become suspect meanwhile, and a
// host that was offline throughout must rejoin gossip.
func TestGossipKeyAfterARemoval(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 3)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)
		c := f.Client()
		defer c.Close()
		thief := newForger(f, f.Net.Host("10.0.6.6"), "n5")
		gone, was := f.Nodes["n5"].ID(), gossipKeysOf(f, "n1")
		f.Crash("n6") // offline during the rotation
		time.Sleep(2 * time.Minute)

		// n5 is removed, but keeps running.
		f.CallWith(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(gone)}, nil)
		began := time.Now()
		out := f.Nodes["n5"]
		delete(f.Nodes, "n5")
		delete(f.Hosts, "n5")
		awaitGossip(f, 2*time.Minute)

		suspected := 0
		settled := func() bool {
			for name, n := range f.Nodes {
				if alive, _ := ringOf(n); alive < len(f.Nodes) {
					suspected++
				}
				keys := gossipKeysOf(f, name)
				if len(keys) != 1 || bytes.Equal(keys[0], was[0]) {
					return false
				}
			}
			return true
		}
		for !settled() {
			if time.Since(began) > 10*time.Minute {
				t.Fatal("the key is not rotated after 10 minutes, want every host to have only a new key")
			}
			time.Sleep(time.Second)
		}
		t.Logf("all running hosts rotated the key %s after the removal; members were suspected %d times", time.Since(began), suspected)
		if suspected > 0 {
			t.Errorf("members were suspected %d times during the rotation, want 0", suspected)
		}

		// The removed host has only the old key, which no member accepts.
		if keys, err := out.GossipKeys.Load(); err != nil || len(keys) != 1 || !bytes.Equal(keys[0], was[0]) {
			t.Errorf("the removed host has %d keys, with the error %v; want only the old key", len(keys), err)
		}
		for name, n := range f.Nodes {
			before := n.Ring().Stats().PacketsRefused
			for range 10 {
				thief.say(suspectMsg, accuse{1, string(n.ID()), string(gone)}, f.Hosts[name])
			}
			time.Sleep(time.Second)
			// The count may be higher, because the removed host is still sending.
			if got := n.Ring().Stats().PacketsRefused - before; got < 10 {
				t.Errorf("%s refused %d packets under the old key, want at least the 10 that were sent", name, got)
			}
		}

		f.Start("n6")
		f.AwaitReady("n6")
		took := awaitGossip(f, time.Minute)
		if !bytes.Equal(gossipKeysOf(f, "n6")[0], gossipKeysOf(f, "n1")[0]) {
			t.Error("the host that was offline has a different key, want that of n1")
		}
		t.Logf("the host that was offline rejoined gossip %s after it was ready", took)

		out.Lifecycle.End(lifecycle.ErrStopped)
		<-out.Done()
	})
}

// A host that got wrong gossip keys from a voter cannot decrypt any packet. It must detect
// that and fetch the correct keys.
func TestFalseGossipKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)

		n := f.Nodes["n4"]
		n.GossipKeys.Update(&rpc.GossipKeys{Version: 1 << 31, Keys: [][]byte{bytes.Repeat([]byte{6}, 32)}}, 1)
		if bytes.Equal(gossipKeysOf(f, "n4")[0], gossipKeysOf(f, "n1")[0]) {
			t.Fatal("test setup: n4 has the true key, want the false one")
		}

		began := time.Now()
		for !bytes.Equal(gossipKeysOf(f, "n4")[0], gossipKeysOf(f, "n1")[0]) {
			if time.Since(began) > 3*time.Minute {
				t.Fatal("n4 still has the false key after three minutes, want that of n1")
			}
			time.Sleep(time.Second)
		}
		t.Logf("the true key is back after %s", time.Since(began))
		awaitGossip(f, time.Minute)

		// If all hosts get the same wrong key, none sees a decryption failure. The attacker could keep
		// reading gossip unless the committed keys are restored.
		committed := f.Nodes["n1"].Voter().Store().GossipKeys().Raw()[0]
		for _, n := range f.Nodes {
			n.GossipKeys.Update(&rpc.GossipKeys{Version: 1 << 31, Keys: [][]byte{bytes.Repeat([]byte{6}, 32)}}, 1)
		}
		f.Await(3*time.Minute, "all have the true key", func() bool {
			for name := range f.Nodes {
				if !bytes.Equal(gossipKeysOf(f, name)[0], committed) {
					return false
				}
			}
			return true
		})
		awaitGossip(f, time.Minute)
	})
}

// TestFlappingHost restarts an agent every three seconds (for half an hour with FLEET_SCALE).
// The host must be reported as unstable without causing Raft entries, suspicion of other
// members or extra gossip. A command sent to all hosts must wait for it.
func TestFlappingHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		period, hosts := 6*time.Minute, 1
		if os.Getenv("FLEET_SCALE") != "" {
			period, hosts = 30*time.Minute, 17
		}
		f := sim.New(t, 3, hosts)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)
		time.Sleep(2 * time.Minute)

		// Measure the gossip of a calm fleet, for comparison.
		before := f.Net.Stats()
		time.Sleep(period)
		calm := f.Net.Stats()

		c := f.Client()
		defer c.Close()
		leader := f.Nodes[f.AwaitLeader()]
		id := f.Nodes["n4"].ID()
		entries, flips, lost := leader.RaftMember().FSM.Applied(), 0, 0
		state := func() string {
			for _, m := range f.Nodes["n1"].Ring().Members() {
				if m.Node == id {
					return m.State.String()
				}
			}
			return ""
		}

		// observe lets three seconds pass, and counts the changes of n4's state as n1 sees it.
		was := state()
		observe := func() {
			for range 30 {
				time.Sleep(100 * time.Millisecond)
				if now := state(); now != was {
					was = now
					flips++
				}
			}
		}

		var sent fleet.CommandID
		began := time.Now()
		for time.Since(began) < period {
			f.Crash("n4")
			observe()
			f.Start("n4")
			observe()
			for name, n := range f.Nodes {
				if alive, _ := ringOf(n); name != "n4" && alive < 3 {
					lost++
				}
			}

			// Once, after a third of the period, check the log and the status, and send a command.
			if sent == "" && time.Since(began) > period/3 {
				// Allow for the leader's routine entries: the voters' marks each minute, and the feature level
				// once. The host has restarted twenty times by now.
				own := uint64(time.Since(began)/crosscheck.MarkEvery) + 2
				if grown := leader.RaftMember().FSM.Applied() - entries; grown > own {
					t.Errorf("the log grew by %d entries, want at most the leader's own %d", grown, own)
				}

				var status fleet.GetStatusResult
				f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &status)
				reportsN4 := func(w fleet.Warning) bool { return w.Code == fleet.WarnUnstable && strings.Contains(w.Message, "n4") }
				if !slices.ContainsFunc(status.Warnings, reportsN4) {
					t.Errorf("the status warns of %+v, want that n4 is unstable", status.Warnings)
				}

				sent = f.Send(c)
			}
		}

		t.Logf("n1 saw %d state changes in %s; other members were missing in %d samples", flips, period, lost)
		busy := f.Net.Stats()
		percentMore := func(before, calm, busy int) float64 { return 100 * (float64(busy-calm)/float64(calm-before) - 1) }
		packets := percentMore(before.Packets, calm.Packets, busy.Packets)
		size := percentMore(before.PacketBytes, calm.PacketBytes, busy.PacketBytes)
		t.Logf("a ring of %d sent %+.1f %% packets of gossip, %+.1f %% bytes", len(f.Hosts), packets, size)
		if packets > 5 || size > 5 {
			t.Errorf("%+.1f %% packets of gossip and %+.1f %% bytes for one host, want 5 %% at most", packets, size)
		}
		if flips > int(period/time.Minute) {
			t.Errorf("n4's state changed %d times in %s, want at most once a minute", flips, period)
		}
		if lost > 0 {
			t.Errorf("other members were suspected %d times, want 0", lost)
		}

		// The command ran at most once on each host, and is Interrupted where the agent crashed.
		counts := f.CheckInvariants(sent)
		if counts[fleet.Success]+counts[fleet.Interrupted] != len(f.Hosts) || counts[fleet.Success] < 3 {
			t.Errorf("the command ended with %v, want at least 3 successes, and the other hosts interrupted", counts)
		}
		t.Logf("the host is in the ring %s after its last start", awaitGossip(f, 11*time.Minute))
	})
}

// Gossip is only advisory: a host that cannot read or save its gossip keys recovers like one
// that was offline.
func TestGossipKeyFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)

		// An empty file.
		f.Crash("n4")
		testcheck.NoError(t, os.WriteFile(filepath.Join(f.DataDir("n4"), "gossip.keys"), nil, 0o600))
		f.Start("n4")
		f.AwaitReady("n4")
		awaitGossip(f, time.Minute)

		// A full disk: the file cannot be replaced.
		full := filepath.Join(f.DataDir("n5"), "gossip.keys")
		testcheck.NoError(t, errors.Join(os.Remove(full), os.MkdirAll(filepath.Join(full, "x"), 0o700)))
		was := gossipKeysOf(f, "n1")[0]
		c := f.Client()
		defer c.Close()
		f.CallWith(c, "RotateGossipKey", fleet.RotateGossipKeyRequest{}, nil)
		for began := time.Now(); bytes.Equal(gossipKeysOf(f, "n5")[0], was); time.Sleep(time.Second) {
			if time.Since(began) > 5*time.Minute {
				t.Fatal("a host with a full disk has the old gossip key after five minutes, want the new one")
			}
		}
		awaitGossip(f, time.Minute)
	})
}

// After a restore, or a recovery from a voter that missed a rotation, the fleet has older keys
// than its hosts. The hosts must adopt the committed keys.
func TestGossipKeyAfterARecovery(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 3)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)

		// Rotate the key while n1 is isolated.
		was := gossipKeysOf(f, "n1")[0]
		f.Net.Isolate(f.Hosts["n1"])
		f.AwaitLeaderOtherThan("n1")
		f.Await(time.Minute, "a rotation begins", func() bool {
			n := f.Nodes[f.AwaitLeaderOtherThan("n1")]
			m := n.Voter()
			key := bytes.Repeat([]byte{7}, entry.GossipKeySize)
			_, err := m.StateWriter.Propose(t.Context(), &entry.GossipKey{
				Stamp: time.Now().UnixNano(), Step: entry.GossipKeyMade, Version: m.Store().GossipKeys().Version, Key: key,
			})
			return err == nil
		})
		f.Await(30*time.Minute, "the old key is dropped", func() bool {
			keys := gossipKeysOf(f, "n4")
			return len(keys) == 1 && !bytes.Equal(keys[0], was)
		})

		// Recover from n1, which knows only the old key.
		f.Crash("n2")
		f.Crash("n3")
		f.Crash("n1")
		f.Net.HealAll()
		_, err := f.TryRecover("n1", false)
		testcheck.NoError(t, err)
		f.Start("n1")
		f.Await(time.Minute, "the survivor decides alone", f.VotersAre("n1"))

		hasKeysOfN1 := func(name string) bool {
			return slices.EqualFunc(gossipKeysOf(f, name), gossipKeysOf(f, "n1"), bytes.Equal)
		}
		f.Await(5*time.Minute, "the hosts have the survivor's keys", func() bool { return hasKeysOfN1("n4") && hasKeysOfN1("n5") })
		awaitGossip(f, time.Minute)
	})
}
