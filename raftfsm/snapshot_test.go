package raftfsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"slices"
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

	// Roles, a service account and leases.
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	w.must(w.label(2, "team=shop"))
	w.must(w.role("shop", rule("team=shop", "SendCommand", "CreateLease")))
	w.must(w.holder("lin", "shop"))
	w.must(w.putOperator("archive", entry.PutOperatorV1{Service: true, Roles: []string{"admin"}}))
	w.must(w.backups("owned", func(r *entry.ScheduleBackupV1) { r.Owner = "archive" }))
	w.must(w.as("lin", w.lease("ci", 3600, "shop")))
	w.must(w.as("ci", w.sendTo(10)))
	w.must(w.lease("visitor", 60, "viewer"))
	w.must(w.revoke("visitor"))

	// A window with a run.
	w.must(w.window("nightly", nil))
	w.must(w.firstRecord(w.must(w.startRun("nightly")).(string)))

	// A notification, and notes in the audit trail.
	w.must(w.notification("ops"))
	notified := w.send(11, func(r *entry.SendCommandV1) { r.Notify = []string{"ops"} })
	notified.Source = "192.0.2.7:50000"
	w.must(notified)
	w.must(w.notes(0, denial(w.now), condition("host/2", "lost")))
	w.must(w.delivered("ops", w.fsm.Store().Audit().Seq))

	// An identity provider and a login.
	w.must(w.provider("corp", "shop"))
	w.must(w.login("alice@corp", "shop"))
	return w
}

// levelFourWorld has a row in every table of feature level 4. The golden files hold its entries, in this order.
func levelFourWorld(tb testing.TB) *world {
	w := newWorld(tb)
	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(tb, rootKey, 2, 0, 3)})

	// Hosts 1 to 3 join, and their labels and addresses change.
	w.createActivation(1, 4, entry.Tag{Key: "role", Value: "web"}, entry.Tag{Key: "site", Value: "lund"})
	w.createActivation(2, 1)
	w.must(w.join(1, 1))
	w.must(w.join(1, 2))
	w.must(w.join(2, 3))
	w.must(w.deactivate(2))
	tags := entry.AddTagsToResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(firstNode), Tags: []entry.Tag{{Key: "role", Value: "db"}},
	}
	w.must(&entry.AddTags{Authority: w.authority("AddTagsToResource", "", tags)})
	untag := entry.RemoveTagsFromResourceV1{ResourceType: "ManagedInstance", ResourceId: string(nodeID(1)), TagKeys: []string{"site"}}
	w.must(&entry.RemoveTags{Authority: w.authority("RemoveTagsFromResource", "", untag)})
	change, err := identity.NewAddressChange(identity.AddressChange{
		Fleet: fleetID, Node: nodeID(1), Address: "10.5.5.5:7790", Epoch: uint32(w.now/second) + 9,
	}, key('A', 1))
	testcheck.NoError(tb, err)
	w.must(&entry.Address{Stamp: w.now, Request: change})

	// Command 9 is archived. Command 1 is for all hosts, and command 2 for two named ones.
	w.must(w.send(9, func(r *entry.SendCommandV1) { r.Targets, r.InstanceIds = nil, []string{string(nodeID(1))} }))
	w.end(9)
	w.now += int64(entry.SealedAfter)
	w.must(w.seal(9))
	w.must(w.send(1, nil))
	w.must(w.send(2, func(r *entry.SendCommandV1) {
		r.Targets, r.InstanceIds = nil, []string{string(nodeID(1)), string(nodeID(2))}
	}))

	// Saved targets.
	w.must(w.target("web", nil))
	w.must(w.target("all", func(r *entry.PutTargetV1) { r.NodeSet, r.Targets, r.Description = "@*", nil, "every host" }))
	w.must(w.target("gone", nil))
	w.must(w.removeTarget("gone"))

	// Command 1 gets results and expires. Command 2 is canceled on its first target.
	w.now += 10 * second
	w.must(w.results(w.command(1), fleet.Invocation{Index: 0, State: fleet.InProgress, Code: -1, Started: w.now}, fleet.Invocation{
		Index: 2, State: fleet.Failed, Code: 3, Started: w.now, Ended: w.now, Detail: fleet.Sum(nil), DetailSize: 5,
		Reason: "step 1", Signature: bytes.Repeat([]byte{1}, 64),
	}))
	w.must(&entry.Mint{Stamp: w.now, Command: w.command(1).ID, Attempt: 1, N: 2, NotBefore: w.now})
	w.now += 200 * second
	w.must(&entry.Expire{Stamp: w.now, Command: w.command(1).ID, Attempt: 1})
	w.must(w.cancel(2, w.command(2).Targets[0]))

	// Host 4 is renamed and removed.
	w.must(w.join(1, 4))
	w.must(w.rename(1, "web7"))
	w.must(w.rename(4, "web8"))
	w.must(w.rename(4, "web9"))
	w.must(w.remove(4))

	// bob sends command 3 and is revoked. eve is a second administrator.
	w.must(w.appoint("bob", 2, "SendCommand", "DeleteOperator"))
	bob := w.signs("bob", key('O', 2), "SendCommand", uuid(3), bobsCommand())
	w.must(&entry.SendCommand{Authority: bob, Document: []byte(document), Version: "1", ExecutionSeconds: 100})
	w.must(w.appoint("eve", 3, "*"))
	w.must(w.dismiss("bob"))

	// Host 5 leaves by itself.
	w.must(w.join(1, 5))
	w.must(w.leave(5))

	// Command 7 has rate control.
	w.must(w.rateControlled(7, "2", "1"))
	w.must(w.stage(7, 0, 1, 2))
	w.now += second
	w.must(w.release(7, 0, 2))
	w.must(w.results(w.command(7), fleet.Invocation{Index: 0, State: fleet.InProgress, Code: -1}))

	// Host 7 replaces 6, host 8 replaces 7, and an unused activation would replace 8.
	w.createActivation(4, 1, entry.Tag{Key: "role", Value: "db"})
	w.must(w.join(4, 6))
	w.must(w.rename(6, "db1"))
	w.must(w.createReplacing(5, 6))
	w.must(w.join(5, 7))
	w.must(w.createReplacing(6, 7))
	w.must(w.join(6, 8))
	w.must(w.createReplacing(7, 8))

	// A gossip key rotation is half done.
	w.must(w.rotate(1, 77))
	w.must(w.rotation(entry.GossipKeyUsed, 2))

	// The feature level, voters' marks and backup schedules.
	w.must(&entry.Retire{Stamp: w.now})
	w.must(&entry.Features{Stamp: w.now, Level: 4})
	w.must(w.marks(fleet.VoterMark{Node: firstNode, Term: 2, Index: 40}, fleet.VoterMark{Node: nodeID(2)}))
	w.must(w.backups("nightly", nil))
	w.must(w.backups("hourly", func(r *entry.ScheduleBackupV1) { r.Schedule, r.Timezone = "rate(1 hour)", "" }))
	w.must(w.backups("gone", nil))
	w.must(w.noBackups("gone"))

	// The root key appoints kim, who then gets fewer permissions.
	w.must(w.rescue("kim", 30, rootKey))
	w.must(w.putOperator("kim", entry.PutOperatorV1{May: []string{"SendCommand"}, Until: w.now/second + 3600}))

	// The document hello has two versions and runs as command 8. Another document is removed.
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

	// This release writes what is stored.
	if want := golden(t, "log.hex", log.Bytes()); !bytes.Equal(want, log.Bytes()) {
		t.Error("the entries differ from testdata/log.hex")
	}
	if want := golden(t, "snapshot.hex", snapshot); !bytes.Equal(want, snapshot) {
		t.Error("the snapshot differs from testdata/snapshot.hex")
	}
	hash := w.fsm.Hash()
	if want := golden(t, "hash.hex", hash[:]); !bytes.Equal(want, hash[:]) {
		t.Errorf("the state's hash is %s; want %x", hash, want)
	}

	// The stored log, in which each entry follows its length, produces the same state.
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
	wantSame(t, "hash after the stored log", old.Hash(), hash)

	// So does the stored snapshot.
	restored, err := restore(golden(t, "snapshot.hex", snapshot))
	testcheck.NoError(t, err)
	wantSame(t, "hash of the stored snapshot", restored.Hash(), hash)
	wantSame(t, "applied index of the stored snapshot", restored.Applied(), w.index)
}

func TestGoldenHasEveryKind(t *testing.T) {
	seen := map[entry.Kind]bool{}
	for _, b := range goldenWorld(t).log {
		seen[entry.Kind(b[1])] = true
	}
	for k := range handlers {
		if !seen[k] {
			t.Errorf("the golden log has no entry of kind %s", k)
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
			t.Fatalf("seed %d: restored %s at entry %d, want %s at %d", seed, f.Hash(), f.Applied(), w.fsm.Hash(), w.fsm.Applied())
		}
		if again := snapshotOf(t, f); !bytes.Equal(again, b) {
			t.Fatalf("seed %d: the restored replica writes a different snapshot", seed)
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

// A snapshot from before the genesis restores into an empty replica, but cannot replace a fleet's state.
func TestEmptySnapshot(t *testing.T) {
	f := New(fleetID)
	b := snapshotOf(t, f)

	restored, err := restore(b)
	testcheck.NoError(t, err)
	wantSame(t, "hash of the restored state", restored.Hash(), f.Hash())
	wantSame(t, "genesis applied", restored.Store().Fleet().Genesis, false)

	w := newWorld(t)
	hash := w.fsm.Hash()
	testcheck.Error(t, restoreInto(w.fsm, b), fleet.Corrupt, "")
	wantSame(t, "hash after the rejected snapshot", w.fsm.Hash(), hash)
}

// Restore replaces the store, and tells those who watch the old one.
func TestRestoreWakesWatchers(t *testing.T) {
	w := fullWorld(t)
	b := snapshotOf(t, w.fsm)
	old := w.fsm.Store()

	// The replica moves one entry past the snapshot.
	waiting, next := make(chan error), w.index+1
	go func() { waiting <- w.fsm.WaitApplied(t.Context(), next) }()
	w.must(&entry.Retire{Stamp: w.now}) // a snapshot must not remove an audit line
	if err := <-waiting; err != nil {
		t.Error(err)
	}

	testcheck.NoError(t, restoreInto(w.fsm, b))

	wantSame(t, "the old store is abandoned", hasFired(old.Abandoned()), true)
	wantSame(t, "the new store is abandoned", hasFired(w.fsm.Store().Abandoned()), false)
	wantSame(t, "the store was replaced", w.fsm.Store() != old, true)
	wantSame(t, "applied index", w.fsm.Applied(), w.index-1)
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
		if err := restoreInto(f, damaged); fleet.KindOf(err) != fleet.Corrupt {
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

	// A read error is reported as such, and the replica still accepts the intact snapshot.
	if err := f.Restore(io.NopCloser(io.MultiReader(bytes.NewReader(b[:100]), failing{}))); !errors.Is(err, errDisk) {
		t.Errorf("a failing disk: got %v, want %v", err, errDisk)
	}
	testcheck.NoError(t, restoreInto(f, b))
}

var errDisk = errors.New("disk is sick")

// failing is a reader that always returns errDisk.
type failing struct{}

func (failing) Read([]byte) (int, error) { return 0, errDisk }

// A snapshot that cannot be written is canceled, so that Raft does not keep a part of it.
func TestPersistCancels(t *testing.T) {
	w := fullWorld(t)
	s, err := w.fsm.Snapshot()
	testcheck.NoError(t, err)

	sink := &memorySink{limit: 10}
	if err := s.Persist(sink); err == nil || sink.closed || !sink.cancelled {
		t.Errorf("Persist = %v, closed %v, cancelled %v; want an error and a sink that is only cancelled", err, sink.closed, sink.cancelled)
	}
}

// Entries that are applied between Snapshot and Persist are not in the snapshot.
func TestSnapshotIsPointInTime(t *testing.T) {
	w := fullWorld(t)
	hash, index := w.fsm.Hash(), w.index
	s, err := w.fsm.Snapshot()
	testcheck.NoError(t, err)

	randomLog(w, 1, 20)
	sink := &memorySink{}
	testcheck.NoError(t, s.Persist(sink))

	f, err := restore(sink.Bytes())
	testcheck.NoError(t, err)
	wantSame(t, "hash", f.Hash(), hash)
	wantSame(t, "applied index", f.Applied(), index)
}

// rowChange returns the rows that replace one encoded row of a snapshot.
type rowChange = func(table string, row []byte) [][]byte

// rewrite replaces each row of a snapshot with the rows that change returns, and recomputes
// the checksums. Returning nil drops the row.
func rewrite(tb testing.TB, b []byte, change rowChange) []byte {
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
// The row is dropped if change returns false.
func edit[T any](tb testing.TB, table string, change func(*T) bool) rowChange {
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

// editRows is like edit, but keeps every row.
func editRows[T any](tb testing.TB, table string, change func(*T)) rowChange {
	return edit(tb, table, func(row *T) bool {
		change(row)
		return true
	})
}

// add returns a rewrite function that inserts rows at the start of a table.
func add(table string, rows ...any) rowChange {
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
func after(table string, n int, row any) rowChange {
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
	unchanged, err := restore(rewrite(t, b, func(_ string, row []byte) [][]byte { return [][]byte{row} }))
	testcheck.NoError(t, err)
	wantSame(t, "hash of a snapshot that is rewritten without a change", unchanged.Hash(), w.fsm.Hash())

	const (
		mismatch  = "does not match its signed request"
		duplicate = "duplicate row"
		tooNew    = "newer than the snapshot's last entry"
	)
	mallory := key('O', 1).Public()
	store := w.fsm.Store()
	rejects := func(name, want string, change rowChange) {
		t.Run(name, func(t *testing.T) {
			_, err := restore(rewrite(t, b, change))
			testcheck.Error(t, err, fleet.Corrupt, want)
		})
	}

	// Operators and their appointments.
	appointments := func(change func(*state.Appointment)) rowChange { return editRows(t, tableAppoint, change) }
	own := w.signs("mallory", key('O', 1), "CreateOperator", "", newOperator("mallory", 1, "*"))
	rejects("altered appointment", "does not match its signature", appointments(func(a *state.Appointment) {
		a.Request[len(a.Request)-3] ^= 1
	}))
	rejects("self-appointed operator", `operator "mallory" not found`, add(tableAppoint, &state.Appointment{
		Index: 2, Kind: entry.KindCreateOperator, Stamp: w.now, Request: own.Request, Proof: own.Proof,
	}))
	rejects("appointments out of order", "follows the later entry", appointments(func(a *state.Appointment) { a.Index = 7 }))
	rejects("appointment of another kind", "not an operator or role change", appointments(func(a *state.Appointment) {
		a.Kind = entry.KindAddTags
	}))
	rejects("appointment in the future", tooNew, appointments(func(a *state.Appointment) { a.Stamp += 3000 * second }))
	rejects("extra operator", mismatch, add(tableOperators, &fleet.Operator{
		Name: "mallory", Keys: []fleet.PublicKey{mallory}, May: []string{"*"},
	}))
	rejects("extra operator key", mismatch, editRows(t, tableOperators, func(o *fleet.Operator) { o.Keys = append(o.Keys, mallory) }))
	rejects("no operator", `operator "ada" not found`, edit(t, tableOperators, func(*fleet.Operator) bool { return false }))

	// What the root key signs.
	rejects("altered genesis", "not signed by the root key", editRows(t, tableFleet, func(r *bytesRow) { r.Bytes[len(r.Bytes)-1] ^= 1 }))
	rejects("trust.json of another root key", "not signed by the root key", editRows(t, tableTrust, func(r *bytesRow) {
		r.Bytes = trustJSON(t, key('R', 1), 2, 0, 3)
	}))

	// Commands and their documents.
	commands := func(change func(*fleet.Command)) rowChange { return editRows(t, tableCommands, change) }
	unsigned := *w.command(2)
	unsigned.ID = fleet.CommandID(uuid(50))
	finished := w.command(1) // validly signed, but long finished
	rejects("unsigned command", "no signed request", add(tableCommands, &unsigned))
	rejects("finished command reopened", mismatch, commands(func(c *fleet.Command) {
		if c.ID == finished.ID {
			c.Created, c.NotAfter, c.Expires, c.Ended = w.now, w.now+60*second, w.now+280*second, 0
		}
	}))
	rejects("later expiry", mismatch, commands(func(c *fleet.Command) { c.Expires += second }))
	rejects("another script", mismatch, commands(func(c *fleet.Command) { c.Parameters = []byte{0x80} }))
	rejects("another user", mismatch, commands(func(c *fleet.Command) { c.RunAs = "bob" }))
	rejects("another document", "does not match the voters' signatures", editRows(t, tableContents, func(r *bytesRow) {
		r.Bytes = append([]byte("evil"), r.Bytes...)
	}))
	rejects("another document of an operator", "no document", commands(func(c *fleet.Command) {
		if c.Execution == "" {
			c.Document[0]++
		}
	}))
	rejects("another named target", "is not in the signed request", commands(func(c *fleet.Command) {
		if len(c.Selectors) == 0 {
			c.Targets = slices.Clone(c.Targets)
			c.Targets[0] = firstNode
			slices.Sort(c.Targets)
		}
	}))
	rejects("one named target less", "targets do not match the signed request", commands(func(c *fleet.Command) {
		if len(c.Selectors) == 0 {
			c.Targets = c.Targets[:1]
		}
	}))
	rejects("targets out of order", "not sorted", commands(func(c *fleet.Command) { slices.Reverse(c.Targets) }))
	rejects("no mint", "invalid ticket authorization", commands(func(c *fleet.Command) { c.Mint.N = 0 }))
	rejects("open command marked as ended", "counts", commands(func(c *fleet.Command) { c.Ended = w.now }))
	rejects("open command archived", "archived", edit(t, tableCommands, func(c *fleet.Command) bool {
		if c.Open() {
			c.History = &fleet.History{Digest: fleet.Sum(nil), Size: 1}
		}
		return c.Open() && len(store.Shard(c.ID, 0)) > 0
	}))

	// Invocations.
	shards := func(change func(*state.Shard)) rowChange { return editRows(t, tableShards, change) }
	rejects("uncounted result", "counts", shards(func(s *state.Shard) { s.Rows[0].State, s.Rows[0].Decided = fleet.Success, 9 }))
	rejects("shard beyond the targets", "does not match the number of targets", shards(func(s *state.Shard) { s.N = 9 }))
	rejects("shard of an archived command", "archived but still has invocation rows", shards(func(s *state.Shard) {
		s.Command = fleet.CommandID(uuid(9))
	}))
	rejects("shard of no command", "unknown command", shards(func(s *state.Shard) { s.Command = "x" }))

	// Stored requests.
	requests := func(change func(*state.Request)) rowChange { return editRows(t, tableRequests, change) }
	signed := store.Request(entry.KindSendCommand, uuid(2))
	moved := *signed
	moved.Object = uuid(50)
	rejects("proof reused for another ID", "is reused for", add(tableRequests, &moved))
	rejects("proof of another request", "does not match its signature", add(tableRequests, &state.Request{
		Kind: entry.KindSendCommand, Object: uuid(50), Stamp: w.now, Request: w.send(50, nil).Request, Proof: signed.Proof,
	}))
	rejects("request from before its operator", `operator "bob" not found`, requests(func(r *state.Request) {
		if r.Object == uuid(3) {
			r.Stamp -= second
		}
	}))
	rejects("requests in the future", tooNew, requests(func(r *state.Request) { r.Stamp = w.now + 3000*second }))
	rejects("backdated requests", "no permissions yet", requests(func(r *state.Request) { r.Stamp -= 3000 * second }))
	rejects("request of a kind that is not stored", "unexpected stored request", add(tableRequests, &state.Request{
		Kind: entry.KindRemoveTags, Object: "x", Stamp: w.now,
	}))

	// Hosts.
	nodes := func(change func(*fleet.Node)) rowChange { return editRows(t, tableNodes, change) }
	rejects("host that never joined", "has no signed join request", add(tableNodes, &fleet.Node{
		ID: fleet.NodeIDOf(mallory), Key: mallory, Activation: fleet.ActivationID(uuid(1)), Address: "10.0.0.9:7790", Enrolled: w.now,
	}))
	rejects("second genesis host", mismatch, add(tableNodes, &fleet.Node{
		ID: fleet.NodeIDOf(mallory), Name: "host1", Key: mallory, Address: "10.0.0.9:7790", Enrolled: start,
	}))
	rejects("another host key", mismatch, nodes(func(n *fleet.Node) {
		if n.ID == nodeID(1) {
			n.Key = mallory
		}
	}))
	rejects("another host name", mismatch, nodes(func(n *fleet.Node) { n.Name = "web6" }))
	rejects("invalid label", "label", nodes(func(n *fleet.Node) { n.Labels = map[string]string{"aws:x": ""} }))
	rejects("invalid address", "address", nodes(func(n *fleet.Node) { n.Address = "x" }))

	// Hosts that an operator removed.
	removals := func(change func(*fleet.Removal)) rowChange { return editRows(t, tableRemovals, change) }
	gone := &fleet.Removal{Node: *store.Node(nodeID(3)), At: w.now, Operator: "ada"}
	rejects("host both enrolled and removed", duplicate, add(tableRemovals, gone))
	rejects("unsigned removal", "no signed request", moveRow(t, tableNodes, tableRemovals, nodeID(3), gone))
	rejects("earlier name of a removed host", mismatch, removals(func(r *fleet.Removal) { r.Node.Name = "web8" }))
	rejects("removal by another operator", mismatch, removals(func(r *fleet.Removal) {
		if r.Operator != "" {
			r.Operator = "eve"
		}
	}))
	rejects("removal at another time", mismatch, removals(func(r *fleet.Removal) { r.At-- }))
	rejects("another key of a removed host", mismatch, removals(func(r *fleet.Removal) { r.Node.Key = mallory }))
	rejects("removed host enrolled again", duplicate, add(tableNodes, &store.Removal(nodeID(4)).Node))

	// Hosts that left by themselves, whose removal names no operator.
	rejects("removal recorded as a leave", "has no signed leave request", removals(func(r *fleet.Removal) { r.Operator = "" }))
	rejects("leave at another time", mismatch, removals(func(r *fleet.Removal) {
		if r.Operator == "" {
			r.At--
		}
	}))
	rejects("leave signed by another host", "not signed by", requests(func(r *state.Request) {
		if r.Kind == entry.KindLeave {
			l, err := identity.ParseLeave(r.Request)
			testcheck.NoError(t, err)
			r.Request = identity.EncodeSigned(l.Payload, key('A', 1).Sign(identity.UseLeave, l.Payload))
		}
	}))
	rejects("leave signed long before", "was signed at", requests(func(r *state.Request) {
		if r.Kind == entry.KindLeave {
			stale, err := identity.NewLeave(identity.Leave{Fleet: fleetID, Node: nodeID(5), Epoch: uint32(start/second) - 3600}, key('A', 5))
			testcheck.NoError(t, err)
			r.Request = stale
		}
	}))

	// Activations.
	activations := func(change func(*fleet.Activation)) rowChange { return editRows(t, tableActivations, change) }
	rejects("more hosts than uses", "which was used 1 times", activations(func(a *fleet.Activation) { a.Used = 1 }))
	rejects("higher activation limit", mismatch, activations(func(a *fleet.Activation) { a.Limit = 1000 }))
	rejects("another activation key", mismatch, activations(func(a *fleet.Activation) { a.Key = mallory }))
	rejects("used too often", "was used 5 times, exceeding its limit of 4", activations(func(a *fleet.Activation) { a.Used = 5 }))

	// Saved targets.
	targets := func(change func(*fleet.SavedTarget)) rowChange { return editRows(t, tableTargets, change) }
	rejects("widened target", mismatch, targets(func(s *fleet.SavedTarget) { s.NodeSet = "@*" }))
	rejects("target without its selectors", mismatch, targets(func(s *fleet.SavedTarget) { s.Selectors = nil }))
	rejects("target of another operator", mismatch, targets(func(s *fleet.SavedTarget) { s.Operator = "mallory" }))
	rejects("unsigned target", "no signed request for", targets(func(s *fleet.SavedTarget) { s.Name = "db" }))

	// Backup schedules.
	schedules := func(change func(*fleet.BackupSchedule)) rowChange { return editRows(t, tableSchedules, change) }
	rejects("another backup recipient", mismatch, schedules(func(s *fleet.BackupSchedule) { s.Recipients[0] = "age1mallory" }))
	rejects("another backup directory", mismatch, schedules(func(s *fleet.BackupSchedule) { s.Directory = "/srv/www" }))
	rejects("unsigned schedule", "no signed request for", schedules(func(s *fleet.BackupSchedule) { s.Name = "evil" }))

	// The feature level.
	features := func(change func(*featuresRow)) rowChange { return editRows(t, tableFeatures, change) }
	rejects("feature level too high", "this release supports", features(func(f *featuresRow) { f.Level = entry.MaxLevel + 1 }))
	rejects("feature level too low", "this release supports", features(func(f *featuresRow) { f.Level = 1 }))

	// Missing rows.
	rejects("no clock", tooNew, edit(t, tableClock, func(*clockRow) bool { return false }))
	rejects("no index", "applied index is missing", edit(t, tableApplied, func(*appliedRow) bool { return false }))
	rejects("no genesis", "precedes the genesis", edit(t, tableFleet, func(*bytesRow) bool { return false }))
	rejects("no trust", "trust", edit(t, tableTrust, func(*bytesRow) bool { return false }))

	// Duplicate rows.
	rejects("a mark twice", duplicate, add(tableMarks, store.Mark(firstNode)))
	rejects("a feature level twice", duplicate, add(tableFeatures, &featuresRow{Level: entry.MaxLevel, RolesSince: w.now}))
	rejects("a schedule twice", duplicate, add(tableSchedules, store.BackupSchedule("nightly")))
	rejects("a target twice", duplicate, add(tableTargets, store.SavedTarget("all")))
	rejects("two clocks", duplicate, add(tableClock, &clockRow{w.now}))
	rejects("two geneses", duplicate, add(tableFleet, &bytesRow{storedGenesis(t)}))
	rejects("a node twice", duplicate, add(tableNodes, store.Node(nodeID(1))))
	rejects("a command twice", duplicate, add(tableCommands, w.command(2)))
	rejects("a request twice", duplicate, add(tableRequests, signed))

	// Rows that cannot be decoded.
	rejects("invalid encoding", "extension types", func(string, []byte) [][]byte { return [][]byte{{0xc1}} })
	rejects("unknown field", "unknown field", add(tableClock, map[string]any{"s": w.now, "new": 1}))
}

// A snapshot cannot undo changes that the replica has already applied.
func TestSnapshotCannotRollBack(t *testing.T) {
	testcheck.Long(t)
	w := fullWorld(t)

	// An older trust.json.
	later := fullWorld(t)
	later.must(&entry.Trust{Stamp: later.now, Trust: trustJSON(t, rootKey, 3, 0, 1)})
	wantErrorText(t, restoreInto(later.fsm, snapshotOf(t, w.fsm)), "would replace epoch 0, version 3")

	// A removed host is enrolled again.
	gone := fullWorld(t)
	gone.must(gone.remove(3))
	wantErrorText(t, restoreInto(gone.fsm, snapshotOf(t, w.fsm)), "omits the removal")

	// A revoked operator is back.
	dismissed := fullWorld(t)
	dismissed.must(dismissed.dismiss("eve"))
	wantErrorText(t, restoreInto(dismissed.fsm, snapshotOf(t, w.fsm)), "omits or alters the operator or role change")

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
	wantErrorText(t, restoreInto(late.fsm, forged), "never applied it")

	// A request that ada signed but that was never committed appears an hour after it expired.
	kept := fullWorld(t)
	e := kept.appoint("gus", 20, "*")
	last := kept.fsm.Store().Appointments()
	kept.now += 3600 * second
	kept.createActivation(9, 1)
	forged = rewrite(t, snapshotOf(t, kept.fsm), after(tableAppoint, len(last), &state.Appointment{
		Index: last[len(last)-1].Index + 1, Kind: entry.KindCreateOperator, Stamp: last[len(last)-1].Stamp, Request: e.Request, Proof: e.Proof,
	}))
	wantErrorText(t, restoreInto(kept.fsm, forged), "never applied it")

	// A saved target has its earlier content. Both sides have the same trust.json, so only the target differs.
	older := fullWorld(t)
	later.now += second
	later.must(later.target("web", func(r *entry.PutTargetV1) { r.NodeSet = "web1" }))
	older.must(&entry.Trust{Stamp: older.now, Trust: trustJSON(t, rootKey, 3, 0, 1)})
	wantErrorText(t, restoreInto(later.fsm, snapshotOf(t, older.fsm)), "target web would be rolled back")

	// A replaced or deleted schedule cannot be brought back.
	for want, change := range map[string]func(w *world) *entry.ScheduleBackup{
		"would be rolled back": func(w *world) *entry.ScheduleBackup { return w.backups("nightly", nil) },
		"never applied it":     func(w *world) *entry.ScheduleBackup { return w.noBackups("nightly") },
	} {
		changed := fullWorld(t)
		changed.now += second
		changed.must(change(changed))
		wantErrorText(t, restoreInto(changed.fsm, snapshotOf(t, fullWorld(t).fsm)), want)
	}

	// The same signed command appears under a new ID, on a replica that applied the original.
	other := newWorld(t)
	known := newWorld(t)
	first := known.send(1, nil)
	known.must(first)
	again := *first
	again.ID = uuid(2)
	other.must(&again)
	wantErrorText(t, restoreInto(known.fsm, snapshotOf(t, other.fsm)), "is reused for")
}
