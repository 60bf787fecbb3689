package raftfsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A snapshot is a header (8 magic bytes and a version byte) followed by frames of {u32 length,
// u32 CRC-32C of the body, body}. A body is msgpack {table, row}. Tables are ordered as in the
// tables variable, and rows by ID. The last frame is the trailer, {number of preceding frames,
// SHA-256 of all preceding bytes}, so corruption of any byte is detected.
const (
	magic           = "FLEETFSM"
	snapshotVersion = 1

	// frameHeadSize is the size of a frame's length and checksum.
	frameHeadSize = 8

	// maxFrame bounds a reader's allocation for one row. A command row holds its target IDs, at 21
	// bytes each.
	maxFrame = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Tables of a snapshot.
const (
	tableApplied     = "applied"
	tableFleet       = "fleet"
	tableTrust       = "trust"
	tableClock       = "clock"
	tableOperators   = "operators"
	tableAppoint     = "appointments"
	tableLeases      = "leases"
	tableRequests    = "requests"
	tableActivations = "activations"
	tableNodes       = "nodes"
	tableRemovals    = "removals"
	tableContents    = "contents"
	tableSigning     = "signingtrusts"
	tableExecutions  = "executions"
	tableCommands    = "commands"
	tableShards      = "shards"
	tableNonces      = "nonces"
	tableTargets     = "targets"
	tableGossipKeys  = "gossipkeys"
	tableFeatures    = "features"
	tableSecretKey   = "secretkey"
	tableMarks       = "marks"
	tableSchedules   = "backupschedules"
	tableAccounts    = "personalaccounts"
	tableDefines     = "definerequests"
	tableDefined     = "definedcontents"
	tableDefinitions = "definitions"
	tablePartial     = "partialchange"
	tableAudit       = "audit"
	tableConditions  = "conditions"
	tableDeliveries  = "deliveries"
	tableEnd         = "end"
)

type frame struct {
	Table string `msgpack:"t"`
	Row   []byte `msgpack:"r"`
}

type appliedRow struct {
	Index uint64 `msgpack:"i"`
}

type bytesRow struct {
	Bytes []byte `msgpack:"b"`
}

type clockRow struct {
	Stamp int64 `msgpack:"s"`
}

type trailer struct {
	Frames uint64       `msgpack:"n"`
	Digest fleet.Digest `msgpack:"d"`
}

// emitFunc receives one row of a table. An error ends the sequence.
type emitFunc = func(table string, row any) error

// emitStateRows emits the whole state except definitions, in canonical order, so that equal states
// produce equal output.
func emitStateRows(v state.View, emit emitFunc) error {
	f := v.Fleet()
	if !f.Genesis {
		return nil
	}

	// After the first error, nothing more is emitted.
	out := &rowEmitter{emit: emit}
	out.add(tableFleet, &bytesRow{f.Signed})
	out.add(tableTrust, &bytesRow{v.Trust().Raw()})
	out.add(tableClock, &clockRow{v.LastStamp()})
	out.add(tableOperators, firstOperator(v))
	addRows(out, tableAppoint, v.Appointments())
	addRows(out, tableLeases, v.Leases())
	addRows(out, tableRequests, v.Requests())
	addRows(out, tableActivations, v.Activations())
	addRows(out, tableNodes, v.Nodes())
	addRows(out, tableRemovals, v.Removals())

	for _, b := range v.Contents() {
		out.add(tableContents, &bytesRow{b})
	}
	for _, t := range v.SigningTrusts() {
		out.add(tableSigning, &bytesRow{t.Raw()})
	}
	addRows(out, tableExecutions, v.Executions())
	addRows(out, tableCommands, v.AllCommands())
	addRows(out, tableShards, v.Shards())
	addRows(out, tableNonces, v.Nonces())
	addRows(out, tableTargets, v.SavedTargets())

	if g := v.GossipKeys(); g.Version > 1 { // version 1 comes from genesis
		out.add(tableGossipKeys, g)
	}
	if level := v.Features(); level != entry.BaseLevel {
		out.add(tableFeatures, &featuresRow{level, v.RolesSince()})
	}
	addRows(out, tableMarks, v.Marks())
	addRows(out, tableSchedules, v.BackupSchedules())
	addRows(out, tableAccounts, v.PersonalAccounts())
	if k := v.SecretKey(); k != nil {
		out.add(tableSecretKey, k)
	}
	if p := v.PartialChange(); p != nil {
		out.add(tablePartial, p)
	}

	if out.err != nil {
		return out.err
	}
	return emitAuditRows(v, emit)
}

// rowEmitter passes rows to emit until that fails.
type rowEmitter struct {
	emit emitFunc
	err  error
}

func (e *rowEmitter) add(table string, row any) {
	if e.err == nil {
		e.err = e.emit(table, row)
	}
}

func addRows[T any](e *rowEmitter, table string, rows []*T) {
	for _, row := range rows {
		e.add(table, row)
	}
}

// emitDefinitionRows emits the definitions with their signed requests and contents.
func emitDefinitionRows(v state.View, emit emitFunc) error {
	if err := emitAll(emit, tableDefines, v.DefineRequests()); err != nil {
		return err
	}
	for _, b := range v.AllDefinedContents() {
		if err := emit(tableDefined, &bytesRow{b}); err != nil {
			return err
		}
	}
	return v.AllDefinitions(func(d *fleet.Definition, _ fleet.Digest) error { return emit(tableDefinitions, d) })
}

// firstOperator returns the genesis operator, even if revoked. Restore rebuilds the others
// from the appointments.
func firstOperator(v state.View) *fleet.Operator {
	p, _, err := identity.ParseGenesis(v.Fleet().Signed, v.Fleet().ID)
	if err != nil {
		panic(fmt.Sprintf("parse stored genesis: %v", err)) // verified before it was stored
	}
	return &p.Operator
}

func emitAll[T any](emit emitFunc, table string, rows []*T) error {
	for _, row := range rows {
		if err := emit(table, row); err != nil {
			return err
		}
	}
	return nil
}

// Hash returns a digest of the whole state. Replicas with the same Applied index must have the
// same hash.
func (f *FSM) Hash() fleet.Digest { return hashOf(f.Store().Snapshot().View) }

func hashOf(v state.View) fleet.Digest {
	sum := sha256.New()
	var encoder frameEncoder
	err := emitStateRows(v, func(table string, row any) error {
		body := encoder.body(table, row)
		sum.Write(binary.BigEndian.AppendUint32(nil, uint32(len(body))))
		sum.Write(body)
		return nil
	})
	if err != nil {
		panic(err) // the callback never fails
	}

	// Definitions can be numerous, so use the digests computed on write, which also cover their
	// contents and requests.
	err = v.AllDefinitions(func(_ *fleet.Definition, digest fleet.Digest) error {
		sum.Write(digest[:])
		return nil
	})
	if err != nil {
		panic(err) // the callback never fails
	}
	return fleet.Digest(sum.Sum(nil))
}

// frameEncoder encodes the bodies of frames. It reuses its buffers, because each voter hashes its
// whole state every minute. The zero value is ready to use.
type frameEncoder struct {
	rows, frames wire.Encoder
	frame        frame
}

// body returns a row's frame body, which is valid until the next call.
func (e *frameEncoder) body(table string, row any) []byte {
	e.frame = frame{Table: table, Row: e.rows.MustEncode(row)}
	return e.frames.MustEncode(&e.frame)
}

// snapshot is the state at one index. It can be written concurrently with Apply.
type snapshot struct {
	store   *state.Store
	applied uint64
	trail   Trail
}

// Snapshot captures the current state without copying it.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	return &snapshot{store: f.Store().Snapshot(), applied: f.Applied(), trail: f.trail}, nil
}

// WriteState writes the current state in the format that Restore reads. The recorded index may
// be one entry behind the state.
func (f *FSM) WriteState(to io.Writer) error {
	s := &snapshot{applied: f.Applied(), store: f.Store().Snapshot()}
	return s.write(to)
}

// WriteBackup is like WriteState, but includes the invocations of archived commands that the
// rows function can load. If the reader's feature level is below the state's, it writes an
// envelope.
func (f *FSM) WriteBackup(to io.Writer, level uint32, rows func(*fleet.Command) []fleet.Invocation) error {
	current := &snapshot{applied: f.Applied(), store: f.Store().Snapshot()}
	complete := current.unarchived(rows)

	if level < complete.store.Features() {
		return current.writeEnvelope(to, level, complete)
	}
	return complete.write(to)
}

// unarchived returns a copy of the snapshot in which archived commands have their invocations again.
func (s *snapshot) unarchived(load func(*fleet.Command) []fleet.Invocation) *snapshot {
	store := s.store.Snapshot()
	txn := store.Write() // writes to a private snapshot, not the live state
	for _, c := range store.AllCommands() {
		if c.History == nil {
			continue
		}
		all := load(c)
		if len(all) != len(c.Targets) {
			continue // its history is unavailable, so it stays archived
		}

		opened := *c
		opened.History = nil
		txn.PutCommand(&opened)
		n := uint32(0)
		for some := range slices.Chunk(all, fleet.ShardSize) {
			txn.PutShard(&state.Shard{Command: c.ID, N: n, Rows: some})
			n++
		}
	}
	txn.Commit()
	return &snapshot{applied: s.applied, store: store}
}

// Release has nothing to free.
func (*snapshot) Release() {}

// Persist writes the snapshot.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if s.trail != nil {
		s.trail.Sync() // a restart will not repeat the entries that the snapshot covers
	}
	if err := s.write(sink); err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

func (s *snapshot) write(to io.Writer) error { return writeSnapshot(to, s.emit) }

// emit passes every row to emit, in order.
func (s *snapshot) emit(emit emitFunc) error {
	if err := emit(tableApplied, &appliedRow{s.applied}); err != nil {
		return err
	}
	if err := emitStateRows(s.store.View, emit); err != nil {
		return err
	}
	return emitDefinitionRows(s.store.View, emit)
}

// writeSnapshot writes the header, the rows from emitRows, and the trailer.
func writeSnapshot(to io.Writer, emitRows func(emitFunc) error) error {
	buffered := bufio.NewWriterSize(to, 1<<16)
	w := &frameWriter{w: buffered, sum: sha256.New()}
	if err := w.write(append([]byte(magic), snapshotVersion)); err != nil {
		return err
	}
	if err := emitRows(w.writeFrame); err != nil {
		return err
	}

	end := &trailer{Frames: w.frames, Digest: fleet.Digest(w.sum.Sum(nil))}
	if err := w.writeFrame(tableEnd, end); err != nil {
		return err
	}
	return buffered.Flush()
}

type frameWriter struct {
	w       io.Writer
	encoder frameEncoder
	sum     hash.Hash
	frames  uint64
}

func (w *frameWriter) write(b []byte) error {
	w.sum.Write(b)
	_, err := w.w.Write(b)
	return err
}

func (w *frameWriter) writeFrame(table string, row any) error {
	return w.writeBody(w.encoder.body(table, row))
}

func (w *frameWriter) writeBody(body []byte) error {
	if len(body) > maxFrame {
		return fmt.Errorf("a row of %d bytes is over the limit of %d", len(body), maxFrame)
	}

	w.frames++
	head := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	head = binary.BigEndian.AppendUint32(head, crc32.Checksum(body, castagnoli))
	if err := w.write(head); err != nil {
		return err
	}
	return w.write(body)
}

type frameReader struct {
	r      io.Reader
	sum    hash.Hash
	frames uint64
}

func (r *frameReader) read(n int) ([]byte, error) {
	// Grow the buffer as data arrives instead of trusting the declared length.
	var b bytes.Buffer
	if _, err := io.CopyN(&b, r.r, int64(n)); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return b.Bytes(), nil
}

// next reads one frame, and also returns the digest of all bytes before it.
func (r *frameReader) next() (f frame, digest fleet.Digest, err error) {
	digest = fleet.Digest(r.sum.Sum(nil))
	head, err := r.read(frameHeadSize)
	if err != nil {
		return f, digest, err
	}
	n := binary.BigEndian.Uint32(head)
	if n > maxFrame {
		return f, digest, fmt.Errorf("a frame of %d bytes is over the limit of %d", n, maxFrame)
	}

	body, err := r.read(int(n))
	if err != nil {
		return f, digest, err
	}
	if crc32.Checksum(body, castagnoli) != binary.BigEndian.Uint32(head[4:]) {
		return f, digest, errors.New("frame checksum mismatch")
	}
	if err := wire.UnmarshalStrict(body, &f); err != nil {
		return f, digest, err
	}

	r.sum.Write(head)
	r.sum.Write(body)
	return f, digest, nil
}
