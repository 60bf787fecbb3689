package raftfsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// fullWorld has a row in every table.
func fullWorld(tb testing.TB) *world {
	w := levelFourWorld(tb)
	w.must(&entry.Features{Stamp: w.now, Level: entry.RoleLevel})
	w.must(w.label(2, "team=shop"))
	w.must(w.role("shop", rule("team=shop", "SendCommand", "CreateLease")))
	w.must(w.holder("lin", "shop"))
	w.must(w.putOperator("archive", entry.PutOperatorV1{Service: true, Roles: []string{"admin"}}))
	w.must(w.backups("owned", func(r *entry.ScheduleBackupV1) { r.Owner = "archive" }))
	w.must(w.as("lin", w.lease("ci", 3600, "shop")))
	w.must(w.as("ci", w.sendTo(10)))
	w.must(w.lease("visitor", 60, "viewer"))
	w.must(w.revoke("visitor"))
	w.must(w.window("nightly", nil))
	w.must(w.firstRecord(w.must(w.startRun("nightly")).(string)))
	w.must(w.notification("ops"))
	notified := w.send(11, func(r *entry.SendCommandV1) { r.Notify = []string{"ops"} })
	notified.Source = "192.0.2.7:50000"
	w.must(notified)
	w.must(w.notes(0, denial(w.now), condition("host/2", "lost")))
	w.must(w.delivered("ops", w.fsm.Store().Audit().Seq))
	w.must(w.provider("corp", "shop"))
	w.must(w.login("alice@corp", "shop"))
	return w
}

// levelFourWorld has a row in every table of feature level 4.
func levelFourWorld(tb testing.TB) *world {
	w := newWorld(tb)
	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(tb, rootKey, 2, 0, 3)})
	w.createActivation(1, 4, entry.Tag{Key: "role", Value: "web"}, entry.Tag{Key: "site", Value: "lund"})
	w.createActivation(2, 1)
	w.must(w.join(1, 1))
	w.must(w.join(1, 2))
	w.must(w.join(2, 3))
	w.must(&entry.DeleteActivation{Authority: w.authority("DeleteActivation", "", entry.DeleteActivationV1{ActivationId: uuid(2)})})
	tags := entry.AddTagsToResourceV1{ResourceType: "ManagedInstance", ResourceId: string(firstNode), Tags: []entry.Tag{{Key: "role", Value: "db"}}}
	w.must(&entry.AddTags{Authority: w.authority("AddTagsToResource", "", tags)})
	untag := entry.RemoveTagsFromResourceV1{ResourceType: "ManagedInstance", ResourceId: string(nodeID(1)), TagKeys: []string{"site"}}
	w.must(&entry.RemoveTags{Authority: w.authority("RemoveTagsFromResource", "", untag)})
	change, err := identity.NewAddressChange(identity.AddressChange{
		Fleet: fleetID, Node: nodeID(1), Address: "10.5.5.5:7790", Epoch: uint32(w.now/second) + 9,
	}, key('A', 1))
	testcheck.NoError(tb, err)
	w.must(&entry.Address{Stamp: w.now, Request: change})
	w.must(w.send(9, func(r *entry.SendCommandV1) { r.Targets, r.InstanceIds = nil, []string{string(nodeID(1))} }))
	w.end(9)
	w.now += int64(entry.SealedAfter)
	w.must(w.seal(9))
	w.must(w.send(1, nil))
	w.must(w.send(2, func(r *entry.SendCommandV1) {
		r.Targets, r.InstanceIds = nil, []string{string(nodeID(1)), string(nodeID(2))}
	}))
	w.must(w.target("web", nil))
	w.must(w.target("all", func(r *entry.PutTargetV1) { r.NodeSet, r.Targets, r.Description = "@*", nil, "every host" }))
	w.must(w.target("gone", nil))
	w.must(w.removeTarget("gone"))
	w.now += 10 * second
	w.must(w.results(w.command(1), fleet.Invocation{Index: 0, State: fleet.InProgress, Code: -1, Started: w.now}, fleet.Invocation{
		Index: 2, State: fleet.Failed, Code: 3, Started: w.now, Ended: w.now, Detail: fleet.Sum(nil), DetailSize: 5,
		Reason: "step 1", Signature: bytes.Repeat([]byte{1}, 64),
	}))
	w.must(&entry.Mint{Stamp: w.now, Command: w.command(1).ID, Attempt: 1, N: 2, NotBefore: w.now})
	w.now += 200 * second
	w.must(&entry.Expire{Stamp: w.now, Command: w.command(1).ID, Attempt: 1})
	w.must(w.cancel(2, w.command(2).Targets[0]))
	w.must(w.join(1, 4))
	w.must(w.rename(1, "web7"))
	w.must(w.rename(4, "web8"))
	w.must(w.rename(4, "web9"))
	w.must(w.remove(4))
	w.must(w.appoint("bob", 2, "SendCommand", "DeleteOperator"))
	bob := w.signs("bob", key('O', 2), "SendCommand", uuid(3), bobsCommand())
	w.must(&entry.SendCommand{Authority: bob, Document: []byte(document), Version: "1", ExecutionSeconds: 100})
	w.must(w.appoint("eve", 3, "*"))
	w.must(w.dismiss("bob"))
	w.must(w.join(1, 5))
	w.must(w.leave(5))
	w.must(w.rateControlled(7, "2", "1"))
	w.must(w.stage(7, 0, 1, 2))
	w.now += second
	w.must(w.release(7, 0, 2))
	w.must(w.results(w.command(7), fleet.Invocation{Index: 0, State: fleet.InProgress, Code: -1}))
	w.createActivation(4, 1, entry.Tag{Key: "role", Value: "db"})
	w.must(w.join(4, 6))
	w.must(w.rename(6, "db1"))
	w.must(w.createReplacing(5, 6))
	w.must(w.join(5, 7))
	w.must(w.createReplacing(6, 7))
	w.must(w.join(6, 8))
	w.must(w.createReplacing(7, 8))
	w.must(w.rotate(1, 77))
	w.must(w.rotation(entry.GossipKeyUsed, 2))
	w.must(&entry.Retire{Stamp: w.now})
	w.must(&entry.Features{Stamp: w.now, Level: 4})
	w.must(w.marks(fleet.VoterMark{Node: firstNode, Term: 2, Index: 40}, fleet.VoterMark{Node: nodeID(2)}))
	w.must(w.backups("nightly", nil))
	w.must(w.backups("hourly", func(r *entry.ScheduleBackupV1) { r.Schedule, r.Timezone = "rate(1 hour)", "" }))
	w.must(w.backups("gone", nil))
	w.must(w.noBackups("gone"))
	w.must(w.rescue("kim", 30, rootKey))
	w.must(w.putOperator("kim", entry.PutOperatorV1{May: []string{"SendCommand"}, Until: w.now/second + 3600}))
	hello := item("hello", 0, "one")
	hello.Attributes, hello.Labels = map[string]string{"Type": "String"}, []entry.LabelMoveV1{{Label: "default", To: 1}}
	w.must(w.define("one", hello, item("gone", 0, "one")))
	w.must(w.define("two", item("hello", 1, "two")))
	gone := item("gone", 1, "")
	gone.Remove = true
	w.must(w.define("", gone))
	w.must(w.run(8, "hello", "$LATEST", 2, "two"))
	w.must(w.secretKey(1, 3, 0, 2))
	return w
}

// bobsCommand is a command on host 1.
func bobsCommand() entry.SendCommandV1 {
	return entry.SendCommandV1{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum([]byte(document)).String(), DocumentHashType: "Sha256",
		InstanceIds: []string{string(nodeID(1))}, TimeoutSeconds: 60, MaxConcurrency: "100%", MaxErrors: "100%",
	}
}

// TestGolden pins a log and the snapshot of its state. Running fleets store both formats, so
// the files in testdata must always decode to the same state.
func TestGolden(t *testing.T) {
	w := goldenWorld(t)
	var log bytes.Buffer
	for _, b := range w.log {
		log.Write(binary.BigEndian.AppendUint32(nil, uint32(len(b))))
		log.Write(b)
	}
	snapshot := snapshotOf(t, w.fsm)
	if want := golden(t, "log.hex", log.Bytes()); !bytes.Equal(want, log.Bytes()) {
		t.Error("the entries are written differently")
	}
	if want := golden(t, "snapshot.hex", snapshot); !bytes.Equal(want, snapshot) {
		t.Error("the snapshot is written differently")
	}
	hash := w.fsm.Hash()
	if want := golden(t, "hash.hex", hash[:]); !bytes.Equal(want, hash[:]) {
		t.Errorf("the state's hash is %s; want %x", hash, want)
	}
	old := New(fleetID)
	index := uint64(0)
	for b := golden(t, "log.hex", log.Bytes()); len(b) > 0; {
		n := binary.BigEndian.Uint32(b)
		index++
		if a := old.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: b[4 : 4+n]}).(Answer); a.Err != nil {
			t.Fatalf("entry %d of the stored log: %v", index, a.Err)
		}
		b = b[4+n:]
	}
	if old.Hash() != hash {
		t.Error("the stored log produces a different state")
	}
	restored, err := restore(golden(t, "snapshot.hex", snapshot))
	if err != nil || restored.Hash() != hash || restored.Applied() != w.index {
		t.Errorf("the stored snapshot produces a different state (%v)", err)
	}
}

func TestGoldenHasEveryKind(t *testing.T) {
	seen := map[entry.Kind]bool{}
	for _, b := range goldenWorld(t).log {
		seen[entry.Kind(b[1])] = true
	}
	for k := range handlers {
		if !seen[k] {
			t.Errorf("no entry of %s", k)
		}
	}
}

// TestSnapshotRoundTrip restores up to 100 random states, and checks that each equals the
// original before and after further entries.
func TestSnapshotRoundTrip(t *testing.T) {
	states := testcheck.Size[uint64](20, 100)
	for seed := range states {
		w := newWorld(t)
		w.quick = true
		randomLog(w, seed, 20+int(seed)/2)
		b := snapshotOf(t, w.fsm)
		f, err := restore(b)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if f.Hash() != w.fsm.Hash() || f.Applied() != w.fsm.Applied() {
			t.Fatalf("seed %d: the restored state differs", seed)
		}
		if again := snapshotOf(t, f); !bytes.Equal(again, b) {
			t.Fatalf("seed %d: its snapshot differs", seed)
		}
		n := len(w.log)
		randomLog(w, seed, 20)
		for i, b := range w.log[n:] {
			f.Apply(&raft.Log{Index: uint64(n + i + 1), Type: raft.LogCommand, Data: b})
		}
		if f.Hash() != w.fsm.Hash() {
			t.Fatalf("seed %d: the restored state diverged after further entries", seed)
		}
	}
}

func TestEmptySnapshot(t *testing.T) {
	f := New(fleetID)
	b := snapshotOf(t, f)
	restored, err := restore(b)
	if err != nil || restored.Hash() != f.Hash() || restored.Store().Fleet().Genesis {
		t.Errorf("restore: %v", err)
	}
	w := newWorld(t)
	hash := w.fsm.Hash()
	if err := w.fsm.Restore(io.NopCloser(bytes.NewReader(b))); fleet.KindOf(err) != fleet.Corrupt || w.fsm.Hash() != hash {
		t.Errorf("an empty snapshot in place of a state: %v", err)
	}
}

func TestRestoreWakesWatchers(t *testing.T) {
	w := fullWorld(t)
	b := snapshotOf(t, w.fsm)
	old := w.fsm.Store()
	waiting, next := make(chan error), w.index+1
	go func() { waiting <- w.fsm.WaitApplied(t.Context(), next) }()
	w.must(&entry.Retire{Stamp: w.now}) // a snapshot must not remove an audit line
	if err := <-waiting; err != nil {
		t.Error(err)
	}
	testcheck.NoError(t, w.fsm.Restore(io.NopCloser(bytes.NewReader(b))))
	select {
	case <-old.Abandoned():
	default:
		t.Error("the old store was not abandoned")
	}
	select {
	case <-w.fsm.Store().Abandoned():
		t.Error("the new store was abandoned")
	default:
	}
	if w.fsm.Store() == old || w.fsm.Applied() != w.index-1 {
		t.Errorf("applied %d; want %d", w.fsm.Applied(), w.index-1)
	}
}

// TestDamagedSnapshots flips bits, truncates and appends at regular offsets, which hits every
// kind of field. A step of 1 also passes, but is slow.
func TestDamagedSnapshots(t *testing.T) {
	b := snapshotOf(t, fullWorld(t).fsm)
	step := testcheck.Size(997, 37)
	if os.Getenv("FLEET_SCALE") != "" {
		step = 5
	}
	f := New(fleetID)
	damages := 0
	check := func(what string, at int, damaged []byte) {
		damages++
		if err := f.Restore(io.NopCloser(bytes.NewReader(damaged))); fleet.KindOf(err) != fleet.Corrupt {
			t.Fatalf("%s at byte %d of %d: %v; want it refused", what, at, len(b), err)
		}
	}
	r := rand.New(rand.NewPCG(5, 6))
	for i := 0; i < len(b); i += step {
		damaged := bytes.Clone(b)
		damaged[i] ^= 1 << r.IntN(8)
		check("a flipped bit", i, damaged)
	}
	for i := 0; i < len(b); i += 7 * step {
		check("a cut", i, b[:i])
	}
	check("a byte more", len(b), append(bytes.Clone(b), 0))
	check("a snapshot more", len(b), append(bytes.Clone(b), b...))
	t.Logf("%d corrupt snapshots rejected", damages)
	if f.Applied() != 0 || f.Store().Fleet().Genesis {
		t.Error("a rejected snapshot changed the state")
	}
	if err := f.Restore(io.NopCloser(io.MultiReader(bytes.NewReader(b[:100]), failing{}))); !errors.Is(err, errDisk) {
		t.Errorf("a failing disk: %v", err)
	}
	if err := f.Restore(io.NopCloser(bytes.NewReader(b))); err != nil {
		t.Error(err)
	}
}

var errDisk = errors.New("disk is sick")

type failing struct{}

func (failing) Read([]byte) (int, error) { return 0, errDisk }

func TestPersistCancels(t *testing.T) {
	w := fullWorld(t)
	s, err := w.fsm.Snapshot()
	testcheck.NoError(t, err)
	sink := &memorySink{limit: 10}
	if err := s.Persist(sink); err == nil || sink.closed || !sink.cancelled {
		t.Errorf("Persist = %v, closed %v, cancelled %v", err, sink.closed, sink.cancelled)
	}
}

func TestSnapshotIsPointInTime(t *testing.T) {
	w := fullWorld(t)
	hash, index := w.fsm.Hash(), w.index
	s, err := w.fsm.Snapshot()
	testcheck.NoError(t, err)
	randomLog(w, 1, 20)
	sink := &memorySink{}
	testcheck.NoError(t, s.Persist(sink))
	if f, err := restore(sink.Bytes()); err != nil || f.Hash() != hash || f.Applied() != index {
		t.Errorf("restored: %v", err)
	}
}

// rewrite replaces each row of a snapshot with the rows that change returns, and recomputes
// the checksums. Returning nil drops the row.
func rewrite(tb testing.TB, b []byte, change func(table string, row []byte) [][]byte) []byte {
	tb.Helper()
	var out bytes.Buffer
	w := &frameWriter{w: &out, sum: sha256.New()}
	in := &frameReader{r: bytes.NewReader(b[len(magic)+1:]), sum: sha256.New()}
	testcheck.NoError(tb, w.write(b[:len(magic)+1]))
	for {
		f, _, err := in.next()
		testcheck.NoError(tb, err)
		if f.Table == tableEnd {
			break
		}
		for _, row := range change(f.Table, f.Row) {
			testcheck.NoError(tb, w.writeBody(wire.MustMarshal(&frame{f.Table, row})))
		}
	}
	testcheck.NoError(tb, w.writeFrame(tableEnd, &trailer{w.frames, fleet.Digest(w.sum.Sum(nil))}))
	return out.Bytes()
}

// edit returns a rewrite function that applies change to each row of a table, decoded as a T.
func edit[T any](tb testing.TB, table string, change func(*T) bool) func(string, []byte) [][]byte {
	return func(in string, b []byte) [][]byte {
		if in != table {
			return [][]byte{b}
		}
		row := new(T)
		testcheck.NoError(tb, wire.UnmarshalStrict(b, row))
		if !change(row) {
			return nil
		}
		return [][]byte{wire.MustMarshal(row)}
	}
}

// add returns a rewrite function that inserts rows at the start of a table.
func add(table string, rows ...any) func(string, []byte) [][]byte {
	done := false
	return func(in string, b []byte) [][]byte {
		if in != table || done {
			return [][]byte{b}
		}
		done = true
		var out [][]byte
		for _, row := range rows {
			out = append(out, wire.MustMarshal(row))
		}
		return append(out, b)
	}
}

// after returns a rewrite function that inserts a row after the first n rows of a table.
func after(table string, n int, row any) func(string, []byte) [][]byte {
	return func(in string, b []byte) [][]byte {
		if in != table {
			return [][]byte{b}
		}
		if n--; n == 0 {
			return [][]byte{b, wire.MustMarshal(row)}
		}
		return [][]byte{b}
	}
}

// A compromised voter's snapshot, with valid checksums but unsigned rows, must be rejected.
func TestForgedSnapshots(t *testing.T) {
	w := fullWorld(t)
	b := snapshotOf(t, w.fsm)
	if f, err := restore(rewrite(t, b, func(_ string, row []byte) [][]byte { return [][]byte{row} })); err != nil || f.Hash() != w.fsm.Hash() {
		t.Fatalf("unchanged: %v", err)
	}
	mallory := key('O', 1).Public()
	newest := w.command(2)
	send := w.send(50, nil)
	evil := *newest
	evil.ID = fleet.CommandID(uuid(50))
	signed := w.fsm.Store().Request(entry.KindSendCommand, uuid(2))
	moved := *signed
	moved.Object = uuid(50)
	old := *w.command(1) // validly signed, but long finished
	own := w.signs("mallory", key('O', 1), "CreateOperator", "", newOperator("mallory", 1, "*"))
	mallorys := &state.Appointment{Index: 2, Kind: entry.KindCreateOperator, Stamp: w.now, Request: own.Request, Proof: own.Proof}
	gone := &fleet.Removal{Node: *w.fsm.Store().Node(nodeID(3)), At: w.now, Operator: "ada"}
	for name, c := range map[string]struct {
		change func(string, []byte) [][]byte
		want   string
	}{
		"an appointment nobody signed":   {edit(t, tableAppoint, func(a *state.Appointment) bool { a.Request[len(a.Request)-3] ^= 1; return true }), "does not match its signature"},
		"an operator who made himself":   {add(tableAppoint, mallorys), `operator "mallory" not found`},
		"appointments out of order":      {edit(t, tableAppoint, func(a *state.Appointment) bool { a.Index = 7; return true }), "follows the later entry"},
		"another appointment":            {edit(t, tableAppoint, func(a *state.Appointment) bool { a.Kind = entry.KindAddTags; return true }), "not an operator or role change"},
		"an appointment at another time": {edit(t, tableAppoint, func(a *state.Appointment) bool { a.Stamp += 3000 * second; return true }), "newer than the snapshot's last entry"},
		"a command of who was not there yet": {edit(t, tableRequests, func(r *state.Request) bool {
			if r.Object == uuid(3) {
				r.Stamp -= second
			}
			return true
		}), `operator "bob" not found`},
		"another operator":        {add(tableOperators, &fleet.Operator{Name: "mallory", Keys: []fleet.PublicKey{mallory}, May: []string{"*"}}), "does not match its signed request"},
		"another operator's key":  {edit(t, tableOperators, func(o *fleet.Operator) bool { o.Keys = append(o.Keys, mallory); return true }), "does not match its signed request"},
		"no operator":             {edit(t, tableOperators, func(*fleet.Operator) bool { return false }), `operator "ada" not found`},
		"a genesis of another":    {edit(t, tableFleet, func(r *bytesRow) bool { r.Bytes[len(r.Bytes)-1] ^= 1; return true }), "not signed by the root key"},
		"a trust.json of another": {edit(t, tableTrust, func(r *bytesRow) bool { r.Bytes = trustJSON(t, key('R', 1), 2, 0, 3); return true }), "not signed by the root key"},
		"a command nobody signed": {add(tableCommands, &evil), "no signed request"},
		"an old command in a new life": {edit(t, tableCommands, func(c *fleet.Command) bool {
			if c.ID == old.ID {
				c.Created, c.NotAfter, c.Expires, c.Ended = w.now, w.now+60*second, w.now+280*second, 0
			}
			return true
		}), "does not match its signed request"},
		"a command for longer": {edit(t, tableCommands, func(c *fleet.Command) bool { c.Expires += second; return true }), "does not match its signed request"},
		"another script":       {edit(t, tableCommands, func(c *fleet.Command) bool { c.Parameters = []byte{0x80}; return true }), "does not match its signed request"},
		"another user":         {edit(t, tableCommands, func(c *fleet.Command) bool { c.RunAs = "bob"; return true }), "does not match its signed request"},
		"another document":     {edit(t, tableContents, func(r *bytesRow) bool { r.Bytes = append([]byte("evil"), r.Bytes...); return true }), "does not match the voters' signatures"},
		"another document of an operator": {edit(t, tableCommands, func(c *fleet.Command) bool {
			if c.Execution == "" {
				c.Document[0]++
			}
			return true
		}), "no document"},
		"another named target": {edit(t, tableCommands, func(c *fleet.Command) bool {
			if len(c.Selectors) == 0 {
				c.Targets = slices.Clone(c.Targets)
				c.Targets[0] = firstNode
				slices.Sort(c.Targets)
			}
			return true
		}), "is not in the signed request"},
		"one named target less": {edit(t, tableCommands, func(c *fleet.Command) bool {
			if len(c.Selectors) == 0 {
				c.Targets = c.Targets[:1]
			}
			return true
		}), "targets do not match the signed request"},
		"targets out of order": {edit(t, tableCommands, func(c *fleet.Command) bool { slices.Reverse(c.Targets); return true }), "not sorted"},
		"no mint":              {edit(t, tableCommands, func(c *fleet.Command) bool { c.Mint.N = 0; return true }), "invalid ticket authorization"},
		"a command that ended": {edit(t, tableCommands, func(c *fleet.Command) bool { c.Ended = w.now; return true }), "counts"},
		"a row that is not counted": {edit(t, tableShards, func(s *state.Shard) bool {
			s.Rows[0].State, s.Rows[0].Decided = fleet.Success, 9
			return true
		}), "counts"},
		"a shard of nothing": {edit(t, tableShards, func(s *state.Shard) bool { s.N = 9; return true }), "does not match the number of targets"},
		"a seal of what is open": {edit(t, tableCommands, func(c *fleet.Command) bool {
			if c.Open() {
				c.History = &fleet.History{Digest: fleet.Sum(nil), Size: 1}
			}
			return c.Open() && len(w.fsm.Store().Shard(c.ID, 0)) > 0
		}), "archived"},
		"rows of a sealed command":  {edit(t, tableShards, func(s *state.Shard) bool { s.Command = fleet.CommandID(uuid(9)); return true }), "archived but still has invocation rows"},
		"a shard of no command":     {edit(t, tableShards, func(s *state.Shard) bool { s.Command = "x"; return true }), "unknown command"},
		"a proof for another ID":    {add(tableRequests, &moved), "is reused for"},
		"a request nobody signed":   {add(tableRequests, &state.Request{Kind: entry.KindSendCommand, Object: uuid(50), Stamp: w.now, Request: send.Request, Proof: signed.Proof}), "does not match its signature"},
		"a request at another time": {edit(t, tableRequests, func(r *state.Request) bool { r.Stamp = w.now + 3000*second; return true }), "newer than the snapshot's last entry"},
		"a request long ago":        {edit(t, tableRequests, func(r *state.Request) bool { r.Stamp -= 3000 * second; return true }), "no permissions yet"},
		"what is not kept":          {add(tableRequests, &state.Request{Kind: entry.KindRemoveTags, Object: "x", Stamp: w.now}), "unexpected stored request"},
		"a host nobody let in": {add(tableNodes, &fleet.Node{
			ID: fleet.NodeIDOf(mallory), Key: mallory, Activation: fleet.ActivationID(uuid(1)), Address: "10.0.0.9:7790", Enrolled: w.now,
		}), "has no signed join request"},
		"a host as old as the fleet": {add(tableNodes, &fleet.Node{
			ID: fleet.NodeIDOf(mallory), Name: "host1", Key: mallory, Address: "10.0.0.9:7790", Enrolled: start,
		}), "does not match its signed request"},
		"a host's key": {edit(t, tableNodes, func(n *fleet.Node) bool {
			if n.ID == nodeID(1) {
				n.Key = mallory
			}
			return true
		}), "does not match its signed request"},
		"a host both in and gone": {add(tableRemovals, gone), "duplicate row"},
		"a removal that nobody signed": {func(table string, b []byte) [][]byte {
			if table == tableNodes {
				return edit(t, tableNodes, func(n *fleet.Node) bool { return n.ID != nodeID(3) })(table, b)
			}
			return add(tableRemovals, gone)(table, b)
		}, "no signed request"},
		"another name":                   {edit(t, tableNodes, func(n *fleet.Node) bool { n.Name = "web6"; return true }), "does not match its signed request"},
		"a name that is no more":         {edit(t, tableRemovals, func(r *fleet.Removal) bool { r.Node.Name = "web8"; return true }), "does not match its signed request"},
		"a farewell that was never said": {edit(t, tableRemovals, func(r *fleet.Removal) bool { r.Operator = ""; return true }), "has no signed leave request"},
		"a farewell at another time": {edit(t, tableRemovals, func(r *fleet.Removal) bool {
			if r.Operator == "" {
				r.At--
			}
			return true
		}), "does not match its signed request"},
		"a farewell that another signed": {edit(t, tableRequests, func(r *state.Request) bool {
			if r.Kind == entry.KindLeave {
				l, err := identity.ParseLeave(r.Request)
				testcheck.NoError(t, err)
				r.Request = identity.EncodeSigned(l.Payload, key('A', 1).Sign(identity.UseLeave, l.Payload))
			}
			return true
		}), "not signed by"},
		"a farewell kept for later": {func(table string, b []byte) [][]byte {
			if table == tableRequests {
				return edit(t, tableRequests, func(r *state.Request) bool {
					if r.Kind == entry.KindLeave {
						b, err := identity.NewLeave(identity.Leave{Fleet: fleetID, Node: nodeID(5), Epoch: uint32(start/second) - 3600}, key('A', 5))
						testcheck.NoError(t, err)
						r.Request = b
					}
					return true
				})(table, b)
			}
			return [][]byte{b}
		}, "was signed at"},
		"a removal by another": {edit(t, tableRemovals, func(r *fleet.Removal) bool {
			if r.Operator != "" {
				r.Operator = "eve"
			}
			return true
		}), "does not match its signed request"},
		"a removal at another time":   {edit(t, tableRemovals, func(r *fleet.Removal) bool { r.At--; return true }), "does not match its signed request"},
		"a removed host's key":        {edit(t, tableRemovals, func(r *fleet.Removal) bool { r.Node.Key = mallory; return true }), "does not match its signed request"},
		"a removed host let in again": {add(tableNodes, &w.fsm.Store().Removal(nodeID(4)).Node), "duplicate row"},
		"a label that is none":        {edit(t, tableNodes, func(n *fleet.Node) bool { n.Labels = map[string]string{"aws:x": ""}; return true }), "label"},
		"an address that is none":     {edit(t, tableNodes, func(n *fleet.Node) bool { n.Address = "x"; return true }), "address"},
		"more hosts than were let in": {edit(t, tableActivations, func(a *fleet.Activation) bool { a.Used = 1; return true }), "which was used 1 times"},
		"an activation for more": {edit(t, tableActivations, func(a *fleet.Activation) bool {
			a.Limit = 1000
			return true
		}), "does not match its signed request"},
		"an activation's key": {edit(t, tableActivations, func(a *fleet.Activation) bool { a.Key = mallory; return true }), "does not match its signed request"},
		"used too often":      {edit(t, tableActivations, func(a *fleet.Activation) bool { a.Used = 5; return true }), "was used 5 times, exceeding its limit of 4"},
		"a target of more":    {edit(t, tableTargets, func(s *fleet.SavedTarget) bool { s.NodeSet = "@*"; return true }), "does not match its signed request"},
		"a target's labels": {edit(t, tableTargets, func(s *fleet.SavedTarget) bool {
			s.Selectors = nil
			return true
		}), "does not match its signed request"},
		"another's target":            {edit(t, tableTargets, func(s *fleet.SavedTarget) bool { s.Operator = "mallory"; return true }), "does not match its signed request"},
		"a target that nobody signed": {edit(t, tableTargets, func(s *fleet.SavedTarget) bool { s.Name = "db"; return true }), "no signed request for"},
		"a mark twice":                {add(tableMarks, w.fsm.Store().Mark(firstNode)), "duplicate row"},
		"a feature level twice":       {add(tableFeatures, &featuresRow{Level: entry.MaxLevel, RolesSince: w.now}), "duplicate row"},
		"a feature level too high":    {edit(t, tableFeatures, func(f *featuresRow) bool { f.Level = entry.MaxLevel + 1; return true }), "this release supports"},
		"no feature level":            {edit(t, tableFeatures, func(f *featuresRow) bool { f.Level = 1; return true }), "this release supports"},
		"backups for another":         {edit(t, tableSchedules, func(s *fleet.BackupSchedule) bool { s.Recipients[0] = "age1mallory"; return true }), "does not match its signed request"},
		"backups elsewhere":           {edit(t, tableSchedules, func(s *fleet.BackupSchedule) bool { s.Directory = "/srv/www"; return true }), "does not match its signed request"},
		"backups that nobody wants":   {edit(t, tableSchedules, func(s *fleet.BackupSchedule) bool { s.Name = "evil"; return true }), "no signed request for"},
		"a schedule twice":            {add(tableSchedules, w.fsm.Store().BackupSchedule("nightly")), "duplicate row"},
		"a target twice":              {add(tableTargets, w.fsm.Store().SavedTarget("all")), "duplicate row"},
		"no clock":                    {edit(t, tableClock, func(*clockRow) bool { return false }), "newer than the snapshot's last entry"},
		"no index":                    {edit(t, tableApplied, func(*appliedRow) bool { return false }), "applied index is missing"},
		"no genesis":                  {edit(t, tableFleet, func(*bytesRow) bool { return false }), "precedes the genesis"},
		"no trust":                    {edit(t, tableTrust, func(*bytesRow) bool { return false }), "trust"},
		"two clocks":                  {add(tableClock, &clockRow{w.now}), "duplicate row"},
		"two geneses":                 {add(tableFleet, &bytesRow{storedGenesis(t)}), "duplicate row"},
		"a node twice":                {add(tableNodes, w.fsm.Store().Node(nodeID(1))), "duplicate row"},
		"a command twice":             {add(tableCommands, newest), "duplicate row"},
		"a request twice":             {add(tableRequests, signed), "duplicate row"},
		"a row that is none":          {func(string, []byte) [][]byte { return [][]byte{{0xc1}} }, "extension types"},
		"a row with new words":        {add(tableClock, map[string]any{"s": w.now, "new": 1}), "unknown field"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := restore(rewrite(t, b, c.change))
			testcheck.Error(t, err, fleet.Corrupt, c.want)
		})
	}
}

// A snapshot cannot undo changes that the replica has already applied.
func TestSnapshotCannotRollBack(t *testing.T) {
	testcheck.Long(t)
	w := fullWorld(t)
	later := fullWorld(t)
	later.must(&entry.Trust{Stamp: later.now, Trust: trustJSON(t, rootKey, 3, 0, 1)})
	if err := later.fsm.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))); !strings.Contains(fmt.Sprint(err), "would replace epoch 0, version 3") {
		t.Errorf("an older trust.json: %v", err)
	}
	gone := fullWorld(t)
	gone.must(gone.remove(3))
	if err := gone.fsm.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))); !strings.Contains(fmt.Sprint(err), "omits the removal") {
		t.Errorf("a removed host is enrolled again: %v", err)
	}
	dismissed := fullWorld(t)
	dismissed.must(dismissed.dismiss("eve"))
	if err := dismissed.fsm.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))); !strings.Contains(fmt.Sprint(err), "omits or alters the operator or role change") {
		t.Errorf("a revoked operator is restored: %v", err)
	}
	// After his revocation, bob signs a backdated request. An empty replica cannot detect that,
	// but an up-to-date one can.
	late := fullWorld(t)
	late.now += second
	late.createActivation(9, 1)
	back := late.signs("bob", key('O', 2), "SendCommand", uuid(4), bobsCommand())
	ended := late.fsm.Store().FormerOperators()[0].Ended
	forged := rewrite(t, snapshotOf(t, late.fsm), add(tableRequests, &state.Request{
		Kind: entry.KindSendCommand, Object: uuid(4), Stamp: ended, Request: back.Request, Proof: back.Proof,
	}))
	if err := late.fsm.Restore(io.NopCloser(bytes.NewReader(forged))); !strings.Contains(fmt.Sprint(err), "never applied it") {
		t.Errorf("backdated command from a revoked operator: %v", err)
	}
	// A request that ada signed but that was never committed appears an hour after it expired.
	kept := fullWorld(t)
	e := kept.appoint("gus", 20, "*")
	last := kept.fsm.Store().Appointments()
	kept.now += 3600 * second
	kept.createActivation(9, 1)
	forged = rewrite(t, snapshotOf(t, kept.fsm), after(tableAppoint, len(last), &state.Appointment{
		Index: last[len(last)-1].Index + 1, Kind: entry.KindCreateOperator, Stamp: last[len(last)-1].Stamp, Request: e.Request, Proof: e.Proof,
	}))
	if err := kept.fsm.Restore(io.NopCloser(bytes.NewReader(forged))); !strings.Contains(fmt.Sprint(err), "never applied it") {
		t.Errorf("operator created by an expired request: %v", err)
	}
	older := fullWorld(t)
	later.now += second
	later.must(later.target("web", func(r *entry.PutTargetV1) { r.NodeSet = "web1" }))
	older.must(&entry.Trust{Stamp: older.now, Trust: trustJSON(t, rootKey, 3, 0, 1)})
	if err := later.fsm.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, older.fsm)))); !strings.Contains(fmt.Sprint(err), "target web would be rolled back") {
		t.Errorf("an older target: %v", err)
	}
	// A replaced or deleted schedule cannot be brought back.
	for what, change := range map[string]func(w *world) *entry.ScheduleBackup{
		"would be rolled back": func(w *world) *entry.ScheduleBackup { return w.backups("nightly", nil) },
		"never applied it":     func(w *world) *entry.ScheduleBackup { return w.noBackups("nightly") },
	} {
		changed := fullWorld(t)
		changed.now += second
		changed.must(change(changed))
		if err := changed.fsm.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, fullWorld(t).fsm)))); !strings.Contains(fmt.Sprint(err), what) {
			t.Errorf("older schedules of backups: %v; want %q", err, what)
		}
	}
	// The same signed command appears under a new ID, on a replica that applied the original.
	other := newWorld(t)
	known := newWorld(t)
	first := known.send(1, nil)
	known.must(first)
	again := *first
	again.ID = uuid(2)
	other.must(&again)
	if err := known.fsm.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, other.fsm)))); !strings.Contains(fmt.Sprint(err), "is reused for") {
		t.Errorf("a command under another ID: %v", err)
	}
}
