package node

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
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// forger is an attacker with a stolen gossip key, who can encrypt packets as members do.
type forger struct {
	b      *simulation
	socket net.PacketConn
	key    []byte
	label  []byte
}

func (b *simulation) forger(host *memnet.Host, stolenFrom string) *forger {
	b.t.Helper()
	p, err := host.ListenPacket(0)
	if err != nil {
		b.t.Fatal(err)
	}
	n := b.nodes[stolenFrom]
	keys, err := n.self.Dir().GossipKeys()
	if err != nil {
		b.t.Fatal(err)
	}
	return &forger{b: b, socket: p, key: keys[0], label: []byte("fleet gossip v1/" + string(n.self.Fleet()) + "/")}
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
	f.b.t.Helper()
	plain := bytes.NewBuffer([]byte{kind})
	if err := codec.NewEncoder(plain, &codec.MsgpackHandle{}).Encode(message); err != nil {
		f.b.t.Fatal(err)
	}
	aead, err := chacha20poly1305.NewX(f.key)
	if err != nil {
		f.b.t.Fatal(err)
	}
	nonce := make([]byte, aead.NonceSize())
	if _, err := rand.Read(nonce); err != nil {
		f.b.t.Fatal(err)
	}
	packet := append([]byte{1}, nonce...)
	packet = aead.Seal(packet, nonce, plain.Bytes(), f.label)
	if _, err := f.socket.WriteTo(packet, &net.UDPAddr{IP: to.Addr().AsSlice(), Port: simulationPort}); err != nil {
		f.b.t.Fatal(err)
	}
}

// ringOf returns how many gossip members a node considers alive, and how many it knows.
func ringOf(n *Node) (alive, known int) {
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
func (b *simulation) awaitGossip(within time.Duration) time.Duration {
	b.t.Helper()
	start := time.Now()
	for {
		all := true
		for _, n := range b.nodes {
			alive, _ := ringOf(n)
			all = all && alive == len(b.nodes)
		}
		if all {
			return time.Since(start)
		}
		if time.Since(start) > within {
			for name, n := range b.nodes {
				alive, known := ringOf(n)
				b.t.Logf("%s sees %d alive of %d", name, alive, known)
			}
			b.t.Fatalf("gossip has not converged after %s", within)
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
		b := newSimulation(t, 3, 3)
		defer b.stopAll()
		b.awaitGossip(2 * time.Minute)
		c := b.client()
		defer c.Close()

		evil := b.net.Host("10.0.6.6")
		f := b.forger(evil, "n6")
		var hosts []*memnet.Host
		records := map[string][]byte{}
		var ids []fleet.NodeID
		for name, h := range b.hosts {
			hosts = append(hosts, h)
			ids = append(ids, b.nodes[name].ID())
			records[string(b.nodes[name].ID())] = b.nodes[name].credentials.Record()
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
					f.say(aliveMsg, claimAlive{1 << 30, who, evil.Addr().AsSlice(), simulationPort, records[who], []uint8{1, 5, 5, 1, 1, 1}}, h)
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
					f.say(aliveMsg, claimAlive{1, ghost, h.Addr().AsSlice(), simulationPort, raw, []uint8{1, 5, 5, 1, 1, 1}}, h)
				}
			}
			if i%(5*each) == each {
				id := b.mustSend(c)
				commands = append(commands, id)
			}
			if i%each == 0 {
				for name, n := range b.nodes {
					if _, known := ringOf(n); known > len(b.hosts) {
						t.Errorf("%s knows %d members of %d", name, known, len(b.hosts))
					}
				}
			}
			time.Sleep(time.Second / each)
		}
		flood := time.Since(began)
		took := b.awaitGossip(time.Minute)
		for _, id := range commands {
			if counts := b.checkInvariants(id); counts[fleet.Success] != len(b.hosts) {
				t.Errorf("%s during the flood: %v", id, counts)
			}
		}
		st := b.nodes["n1"].Ring().Stats()
		t.Logf("flooded for %s with %d fake members; ran %d commands on all %d hosts; converged after %s; n1: %+v", flood, sent, len(commands), len(b.hosts), took, st)
		if len(commands) < 4 || st.PacketsOver == 0 || st.ClaimsRefused == 0 || st.RecordsRefused == 0 {
			t.Errorf("the flood had no effect: %d commands, %+v", len(commands), st)
		}
	})
}

// keysOf are the gossip keys that a host uses.
func (b *simulation) keysOf(name string) [][]byte {
	b.t.Helper()
	keys, err := b.nodes[name].ringKeys.Load()
	if err != nil {
		b.t.Error(err)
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
		b := newSimulation(t, 3, 3)
		defer b.stopAll()
		b.awaitGossip(2 * time.Minute)
		c := b.client()
		defer c.Close()
		f := b.forger(b.net.Host("10.0.6.6"), "n5")
		gone, was := b.nodes["n5"].ID(), b.keysOf("n1")
		b.crash("n6") // offline during the rotation
		time.Sleep(2 * time.Minute)

		b.mustCall(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(gone)}, nil)
		began := time.Now()
		out := b.nodes["n5"]
		delete(b.nodes, "n5")
		delete(b.hosts, "n5")
		b.awaitGossip(2 * time.Minute)
		suspected := 0
		settled := func() bool {
			for name, n := range b.nodes {
				if alive, _ := ringOf(n); alive < len(b.nodes) {
					suspected++
				}
				keys := b.keysOf(name)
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
		if keys, err := out.ringKeys.Load(); err != nil || len(keys) != 1 || !bytes.Equal(keys[0], was[0]) {
			t.Error("the removed host has the new key")
		}
		for name, n := range b.nodes {
			before := n.Ring().Stats().PacketsRefused
			for range 10 {
				f.say(suspectMsg, accuse{1, string(n.ID()), string(gone)}, b.hosts[name])
			}
			time.Sleep(time.Second)
			// The count may be higher, because the removed host is still sending.
			if got := n.Ring().Stats().PacketsRefused - before; got < 10 {
				t.Errorf("%s refused %d of 10 packets under the old key", name, got)
			}
		}

		b.start("n6")
		b.ready("n6")
		took := b.awaitGossip(time.Minute)
		if !bytes.Equal(b.keysOf("n6")[0], b.keysOf("n1")[0]) {
			t.Error("the host that was offline has a different key")
		}
		t.Logf("the host that was offline rejoined gossip %s after it was ready", took)
		out.life.End(lifecycle.ErrStopped)
		<-out.Done()
	})
}

// A host that got wrong gossip keys from a voter cannot decrypt any packet. It must detect
// that and fetch the correct keys.
func TestFalseGossipKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		b.awaitGossip(2 * time.Minute)
		n := b.nodes["n4"]
		n.ringKeys.Update(&rpc.GossipKeys{Version: 1 << 31, Keys: [][]byte{bytes.Repeat([]byte{6}, 32)}}, 1)
		if bytes.Equal(b.keysOf("n4")[0], b.keysOf("n1")[0]) {
			t.Fatal("the wrong key was not installed")
		}
		began := time.Now()
		for !bytes.Equal(b.keysOf("n4")[0], b.keysOf("n1")[0]) {
			if time.Since(began) > 3*time.Minute {
				t.Fatal("the false key is still held after three minutes")
			}
			time.Sleep(time.Second)
		}
		t.Logf("the true key is back after %s", time.Since(began))
		b.awaitGossip(time.Minute)

		// If all hosts get the same wrong key, none sees a decryption failure. The attacker could keep
		// reading gossip unless the committed keys are restored.
		committed := b.nodes["n1"].voter.Load().Store().GossipKeys().Raw()[0]
		for _, n := range b.nodes {
			n.ringKeys.Update(&rpc.GossipKeys{Version: 1 << 31, Keys: [][]byte{bytes.Repeat([]byte{6}, 32)}}, 1)
		}
		b.wait(3*time.Minute, "all have the true key", func() bool {
			for name := range b.nodes {
				if !bytes.Equal(b.keysOf(name)[0], committed) {
					return false
				}
			}
			return true
		})
		b.awaitGossip(time.Minute)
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
		b := newSimulation(t, 3, hosts)
		defer b.stopAll()
		b.awaitGossip(2 * time.Minute)
		time.Sleep(2 * time.Minute)
		before := b.net.Stats()
		time.Sleep(minutes)
		calm := b.net.Stats()
		c := b.client()
		defer c.Close()
		leader := b.nodes[b.awaitLeader("")]
		id := b.nodes["n4"].ID()
		entries, flips, lost := leader.raftMember().FSM.Applied(), 0, 0
		state := func() string {
			for _, m := range b.nodes["n1"].Ring().Members() {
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
			b.crash("n4")
			for range 30 {
				time.Sleep(100 * time.Millisecond)
				if now := state(); now != was {
					was = now
					flips++
				}
			}
			b.start("n4")
			for range 30 {
				time.Sleep(100 * time.Millisecond)
				if now := state(); now != was {
					was = now
					flips++
				}
			}
			for name, n := range b.nodes {
				if alive, _ := ringOf(n); name != "n4" && alive < 3 {
					lost++
				}
			}
			if sent == "" && time.Since(began) > minutes/3 {
				// Allow for the leader's routine entries: the voters' marks each minute, and the feature level
				// once. The host has restarted twenty times by now.
				own := uint64(time.Since(began)/crosscheck.MarkEvery) + 2
				if grown := leader.raftMember().FSM.Applied() - entries; grown > own {
					t.Errorf("the log grew by %d entries, %d are the leader's own", grown, own)
				}
				var status fleet.GetStatusResult
				b.mustCall(c, "GetStatus", fleet.GetStatusRequest{}, &status)
				if !slices.ContainsFunc(status.Warnings, func(w fleet.Warning) bool { return w.Code == fleet.WarnUnstable && strings.Contains(w.Message, "n4") }) {
					t.Errorf("no warning that the host is unstable: %+v", status.Warnings)
				}
				var err error
				if sent, err = b.send(c); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Logf("n1 saw %d state changes in %s; other members were missing in %d samples", flips, minutes, lost)
		busy := b.net.Stats()
		more := func(before, calm, busy int) float64 { return 100 * (float64(busy-calm)/float64(calm-before) - 1) }
		packets, size := more(before.Packets, calm.Packets, busy.Packets), more(before.PacketBytes, calm.PacketBytes, busy.PacketBytes)
		t.Logf("a ring of %d sent %+.1f %% packets of gossip, %+.1f %% bytes", len(b.hosts), packets, size)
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
		counts := b.checkInvariants(sent)
		if counts[fleet.Success]+counts[fleet.Interrupted] != len(b.hosts) || counts[fleet.Success] < 3 {
			t.Errorf("the command: %v", counts)
		}
		t.Logf("the host is in the ring %s after its last start", b.awaitGossip(11*time.Minute))
	})
}

// Gossip is only advisory: a host that cannot read or save its gossip keys recovers like one
// that was offline.
func TestGossipKeyFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		b.awaitGossip(2 * time.Minute)
		b.crash("n4")
		if err := os.WriteFile(filepath.Join(b.data("n4"), "gossip.keys"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		b.start("n4")
		b.ready("n4")
		b.awaitGossip(time.Minute)

		// A full disk: the file cannot be replaced.
		full := filepath.Join(b.data("n5"), "gossip.keys")
		if err := errors.Join(os.Remove(full), os.MkdirAll(filepath.Join(full, "x"), 0o700)); err != nil {
			t.Fatal(err)
		}
		was := b.keysOf("n1")[0]
		c := b.client()
		defer c.Close()
		b.mustCall(c, "RotateGossipKey", fleet.RotateGossipKeyRequest{}, nil)
		for began := time.Now(); bytes.Equal(b.keysOf("n5")[0], was); time.Sleep(time.Second) {
			if time.Since(began) > 5*time.Minute {
				t.Fatal("a host with a full disk has the old gossip key after five minutes")
			}
		}
		b.awaitGossip(time.Minute)
	})
}

// After a restore, or a recovery from a voter that missed a rotation, the fleet has older keys
// than its hosts. The hosts must adopt the committed keys.
func TestGossipKeyAfterARecovery(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 3)
		defer b.stopAll()
		b.awaitGossip(2 * time.Minute)
		was := b.keysOf("n1")[0]
		b.net.Isolate(b.hosts["n1"])
		b.awaitLeader("n1")
		b.wait(time.Minute, "a rotation begins", func() bool {
			n := b.nodes[b.awaitLeader("n1")]
			m := n.voter.Load()
			key := bytes.Repeat([]byte{7}, entry.GossipKeySize)
			_, err := m.Control.Propose(t.Context(), &entry.GossipKey{
				Stamp: time.Now().UnixNano(), Step: entry.GossipKeyMade, Version: m.Store().GossipKeys().Version, Key: key,
			})
			return err == nil
		})
		b.wait(30*time.Minute, "the old key is dropped", func() bool {
			keys := b.keysOf("n4")
			return len(keys) == 1 && !bytes.Equal(keys[0], was)
		})
		b.crash("n2")
		b.crash("n3")
		b.crash("n1")
		b.net.HealAll()
		if _, err := b.recover("n1", false); err != nil {
			t.Fatal(err)
		}
		b.start("n1")
		b.wait(time.Minute, "the survivor decides alone", b.votes("n1"))
		b.wait(5*time.Minute, "the hosts have its keys", func() bool {
			return slices.EqualFunc(b.keysOf("n4"), b.keysOf("n1"), bytes.Equal) && slices.EqualFunc(b.keysOf("n5"), b.keysOf("n1"), bytes.Equal)
		})
		b.awaitGossip(time.Minute)
	})
}
