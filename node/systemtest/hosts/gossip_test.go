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
	b      *sim.Fleet
	socket net.PacketConn
	key    []byte
	label  []byte
}

func newForger(f *sim.Fleet, host *memnet.Host, stolenFrom string) *forger {
	f.T.Helper()
	p, err := host.ListenPacket(0)
	if err != nil {
		f.T.Fatal(err)
	}
	n := f.Nodes[stolenFrom]
	keys, err := n.Self.Dir().GossipKeys()
	if err != nil {
		f.T.Fatal(err)
	}
	return &forger{b: f, socket: p, key: keys[0], label: []byte("fleet gossip v1/" + string(n.Self.Fleet()) + "/")}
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

func (f *forger) say(kind byte, message any, to *memnet.Host) {
	f.b.T.Helper()
	plain := bytes.NewBuffer([]byte{kind})
	if err := codec.NewEncoder(plain, &codec.MsgpackHandle{}).Encode(message); err != nil {
		f.b.T.Fatal(err)
	}
	aead, err := chacha20poly1305.NewX(f.key)
	if err != nil {
		f.b.T.Fatal(err)
	}
	nonce := make([]byte, aead.NonceSize())
	if _, err := rand.Read(nonce); err != nil {
		f.b.T.Fatal(err)
	}
	packet := append([]byte{1}, nonce...)
	packet = aead.Seal(packet, nonce, plain.Bytes(), f.label)
	if _, err := f.socket.WriteTo(packet, &net.UDPAddr{IP: to.Addr().AsSlice(), Port: sim.Port}); err != nil {
		f.b.T.Fatal(err)
	}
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
			f.T.Fatalf("gossip has not converged after %s", within)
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
		b := sim.New(t, 3, 3)
		defer b.StopAll()
		awaitGossip(b, 2*time.Minute)
		c := b.Client()
		defer c.Close()

		evil := b.Net.Host("10.0.6.6")
		f := newForger(b, evil, "n6")
		var hosts []*memnet.Host
		records := map[string][]byte{}
		var ids []fleet.NodeID
		for name, h := range b.Hosts {
			hosts = append(hosts, h)
			ids = append(ids, b.Nodes[name].ID())
			records[string(b.Nodes[name].ID())] = b.Nodes[name].Credentials.Record()
		}
		// Use the real issuing key's ID, so that each record costs a signature verification.
		template := bytes.Clone(records[string(ids[0])])
		template[len(template)-1] ^= 1
		const ghosts = 100_000
		const each = 1000 // messages per second to every host
		var commands []fleet.CommandID
		began, sent := time.Now(), 0
		for i := 0; sent < ghosts; i++ {
			for j, h := range hosts {
				who := string(ids[(i+j)%len(ids)])
				switch i % 6 {
				case 0:
					f.say(deadMsg, accuse{1<<32 - 1, who, who}, h)
				case 1:
					f.say(deadMsg, accuse{uint32(i), who, string(ids[j])}, h)
				case 2:
					f.say(suspectMsg, accuse{1 << 31, who, string(ids[j])}, h)
				case 3:
					f.say(aliveMsg, claimAlive{1 << 30, who, evil.Addr().AsSlice(), sim.Port, records[who], []uint8{1, 5, 5, 1, 1, 1}}, h)
				default:
					ghost := fmt.Sprintf("mi-%017x", sent)
					raw := bytes.Clone(template)
					node, err := hex.DecodeString(ghost[3:] + "0")
					if err != nil {
						t.Fatal(err)
					}
					copy(raw[6:], node)
					addr := h.Addr().As16()
					copy(raw[15:31], addr[:])
					sent++
					f.say(aliveMsg, claimAlive{1, ghost, h.Addr().AsSlice(), sim.Port, raw, []uint8{1, 5, 5, 1, 1, 1}}, h)
				}
			}
			if i%(5*each) == each {
				id := b.Send(c)
				commands = append(commands, id)
			}
			if i%each == 0 {
				for name, n := range b.Nodes {
					if _, known := ringOf(n); known > len(b.Hosts) {
						t.Errorf("%s knows %d members of %d", name, known, len(b.Hosts))
					}
				}
			}
			time.Sleep(time.Second / each)
		}
		flood := time.Since(began)
		took := awaitGossip(b, time.Minute)
		for _, id := range commands {
			if counts := b.CheckInvariants(id); counts[fleet.Success] != len(b.Hosts) {
				t.Errorf("%s during the flood: %v", id, counts)
			}
		}
		st := b.Nodes["n1"].Ring().Stats()
		t.Logf("flooded for %s with %d fake members; ran %d commands on all %d hosts; converged after %s; n1: %+v", flood, sent, len(commands), len(b.Hosts), took, st)
		if len(commands) < 4 || st.PacketsOver == 0 || st.ClaimsRefused == 0 || st.RecordsRefused == 0 {
			t.Errorf("the flood had no effect: %d commands, %+v", len(commands), st)
		}
	})
}

// gossipKeysOf are the gossip keys that a host uses.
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
		b := sim.New(t, 3, 3)
		defer b.StopAll()
		awaitGossip(b, 2*time.Minute)
		c := b.Client()
		defer c.Close()
		f := newForger(b, b.Net.Host("10.0.6.6"), "n5")
		gone, was := b.Nodes["n5"].ID(), gossipKeysOf(b, "n1")
		b.Crash("n6") // offline during the rotation
		time.Sleep(2 * time.Minute)

		b.CallWith(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(gone)}, nil)
		began := time.Now()
		out := b.Nodes["n5"]
		delete(b.Nodes, "n5")
		delete(b.Hosts, "n5")
		awaitGossip(b, 2*time.Minute)
		suspected := 0
		settled := func() bool {
			for name, n := range b.Nodes {
				if alive, _ := ringOf(n); alive < len(b.Nodes) {
					suspected++
				}
				keys := gossipKeysOf(b, name)
				if len(keys) != 1 || bytes.Equal(keys[0], was[0]) {
					return false
				}
			}
			return true
		}
		for !settled() {
			if time.Since(began) > 10*time.Minute {
				t.Fatal("the key is not rotated after 10 minutes")
			}
			time.Sleep(time.Second)
		}
		t.Logf("all running hosts rotated the key %s after the removal; members were suspected %d times", time.Since(began), suspected)
		if suspected > 0 {
			t.Errorf("members were suspected %d times during the rotation", suspected)
		}
		if keys, err := out.GossipKeys.Load(); err != nil || len(keys) != 1 || !bytes.Equal(keys[0], was[0]) {
			t.Error("the removed host has the new key")
		}
		for name, n := range b.Nodes {
			before := n.Ring().Stats().PacketsRefused
			for range 10 {
				f.say(suspectMsg, accuse{1, string(n.ID()), string(gone)}, b.Hosts[name])
			}
			time.Sleep(time.Second)
			// The count may be higher, because the removed host is still sending.
			if got := n.Ring().Stats().PacketsRefused - before; got < 10 {
				t.Errorf("%s refused %d of 10 packets under the old key", name, got)
			}
		}

		b.Start("n6")
		b.AwaitReady("n6")
		took := awaitGossip(b, time.Minute)
		if !bytes.Equal(gossipKeysOf(b, "n6")[0], gossipKeysOf(b, "n1")[0]) {
			t.Error("the host that was offline has a different key")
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
			t.Fatal("the wrong key was not installed")
		}
		began := time.Now()
		for !bytes.Equal(gossipKeysOf(f, "n4")[0], gossipKeysOf(f, "n1")[0]) {
			if time.Since(began) > 3*time.Minute {
				t.Fatal("the false key is still held after three minutes")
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
		minutes, hosts := 6*time.Minute, 1
		if os.Getenv("FLEET_SCALE") != "" {
			minutes, hosts = 30*time.Minute, 17
		}
		f := sim.New(t, 3, hosts)
		defer f.StopAll()
		awaitGossip(f, 2*time.Minute)
		time.Sleep(2 * time.Minute)
		before := f.Net.Stats()
		time.Sleep(minutes)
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
		was := state()
		var sent fleet.CommandID
		began := time.Now()
		for time.Since(began) < minutes {
			f.Crash("n4")
			for range 30 {
				time.Sleep(100 * time.Millisecond)
				if now := state(); now != was {
					was = now
					flips++
				}
			}
			f.Start("n4")
			for range 30 {
				time.Sleep(100 * time.Millisecond)
				if now := state(); now != was {
					was = now
					flips++
				}
			}
			for name, n := range f.Nodes {
				if alive, _ := ringOf(n); name != "n4" && alive < 3 {
					lost++
				}
			}
			if sent == "" && time.Since(began) > minutes/3 {
				// Allow for the leader's routine entries: the voters' marks each minute, and the feature level
				// once. The host has restarted twenty times by now.
				own := uint64(time.Since(began)/crosscheck.MarkEvery) + 2
				if grown := leader.RaftMember().FSM.Applied() - entries; grown > own {
					t.Errorf("the log grew by %d entries, %d are the leader's own", grown, own)
				}
				var status fleet.GetStatusResult
				f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &status)
				if !slices.ContainsFunc(status.Warnings, func(w fleet.Warning) bool { return w.Code == fleet.WarnUnstable && strings.Contains(w.Message, "n4") }) {
					t.Errorf("no warning that the host is unstable: %+v", status.Warnings)
				}
				var err error
				if sent, err = f.TrySend(c); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Logf("n1 saw %d state changes in %s; other members were missing in %d samples", flips, minutes, lost)
		busy := f.Net.Stats()
		more := func(before, calm, busy int) float64 { return 100 * (float64(busy-calm)/float64(calm-before) - 1) }
		packets, size := more(before.Packets, calm.Packets, busy.Packets), more(before.PacketBytes, calm.PacketBytes, busy.PacketBytes)
		t.Logf("a ring of %d sent %+.1f %% packets of gossip, %+.1f %% bytes", len(f.Hosts), packets, size)
		if packets > 5 || size > 5 {
			t.Errorf("%+.1f %% packets of gossip and %+.1f %% bytes for one host, want 5 %% at most", packets, size)
		}
		if flips > int(minutes/time.Minute) {
			t.Errorf("%d changes of its state in %s, more than one a minute", flips, minutes)
		}
		if lost > 0 {
			t.Errorf("other members were suspected %d times", lost)
		}
		// The command ran at most once on each host, and is Interrupted where the agent crashed.
		counts := f.CheckInvariants(sent)
		if counts[fleet.Success]+counts[fleet.Interrupted] != len(f.Hosts) || counts[fleet.Success] < 3 {
			t.Errorf("the command: %v", counts)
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
		f.Crash("n4")
		if err := os.WriteFile(filepath.Join(f.DataDir("n4"), "gossip.keys"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		f.Start("n4")
		f.AwaitReady("n4")
		awaitGossip(f, time.Minute)

		// A full disk: the file cannot be replaced.
		full := filepath.Join(f.DataDir("n5"), "gossip.keys")
		if err := errors.Join(os.Remove(full), os.MkdirAll(filepath.Join(full, "x"), 0o700)); err != nil {
			t.Fatal(err)
		}
		was := gossipKeysOf(f, "n1")[0]
		c := f.Client()
		defer c.Close()
		f.CallWith(c, "RotateGossipKey", fleet.RotateGossipKeyRequest{}, nil)
		for began := time.Now(); bytes.Equal(gossipKeysOf(f, "n5")[0], was); time.Sleep(time.Second) {
			if time.Since(began) > 5*time.Minute {
				t.Fatal("a host with a full disk has the old gossip key after five minutes")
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
		was := gossipKeysOf(f, "n1")[0]
		f.Net.Isolate(f.Hosts["n1"])
		f.AwaitLeaderOtherThan("n1")
		f.Await(time.Minute, "a rotation begins", func() bool {
			n := f.Nodes[f.AwaitLeaderOtherThan("n1")]
			m := n.Voter()
			key := bytes.Repeat([]byte{7}, entry.GossipKeySize)
			_, err := m.Control.Propose(t.Context(), &entry.GossipKey{
				Stamp: time.Now().UnixNano(), Step: entry.GossipKeyMade, Version: m.Store().GossipKeys().Version, Key: key,
			})
			return err == nil
		})
		f.Await(30*time.Minute, "the old key is dropped", func() bool {
			keys := gossipKeysOf(f, "n4")
			return len(keys) == 1 && !bytes.Equal(keys[0], was)
		})
		f.Crash("n2")
		f.Crash("n3")
		f.Crash("n1")
		f.Net.HealAll()
		if _, err := f.TryRecover("n1", false); err != nil {
			t.Fatal(err)
		}
		f.Start("n1")
		f.Await(time.Minute, "the survivor decides alone", f.VotersAre("n1"))
		f.Await(5*time.Minute, "the hosts have its keys", func() bool {
			return slices.EqualFunc(gossipKeysOf(f, "n4"), gossipKeysOf(f, "n1"), bytes.Equal) && slices.EqualFunc(gossipKeysOf(f, "n5"), gossipKeysOf(f, "n1"), bytes.Equal)
		})
		awaitGossip(f, time.Minute)
	})
}
