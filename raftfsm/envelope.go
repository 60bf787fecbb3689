package raftfsm

// An envelope lets a client back up a fleet whose feature level it does not support.
//
// Released clients verify a snapshot before they store it, so an envelope is a valid
// snapshot at the client's level. It has three parts:
//
//   - The view: those rows of the state that the client can verify. The client prints
//     its summary from them.
//   - The complete snapshot, in numbered chunks in the contents table, which every
//     release copies without interpreting it.
//   - A secret key that cannot be opened. It marks the envelope, and makes "backup
//     restore" of 0.2.0 and 0.3.0 fail, even with --force. They would otherwise restore
//     the view and lose the rest.

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// A chunk is chunkMagic, its number as u32 and up to chunkSize bytes.
	chunkMagic = "FLEETENV"
	chunkSize  = 1 << 20

	// envelopeRing is an invalid age file. The error of older releases quotes its second line.
	envelopeRing = "age-encryption.org/v1\nThis backup is intact, but this release cannot restore it. Upgrade fleet on this machine, then try again.\n"
)

// view returns the subset of the snapshot that a release at the given feature level can
// verify. It omits rows of higher levels. Rows that depend on omitted ones then fail
// verification, and are omitted too.
func (s *snapshot) view(level uint32) (*snapshot, error) {
	var included []string
	for l := range level + 1 {
		included = append(included, viewTables[l]...)
	}

	// Load the rows as Restore would, so that the view holds only rows that pass verification.
	r := newRestorer(s.store.Fleet().ID, state.New())
	defer r.step.Abort()
	err := s.emit(func(table string, row any) error {
		return s.addToView(r, level, included, table, row)
	})
	if err != nil {
		return nil, err
	}
	r.step.DropAllUnreferenced() // what only omitted definitions refer to
	if err := r.checkWhole(); err != nil {
		return nil, err
	}

	r.step.PutSecretKey(&state.SecretKey{N: 1, Signed: envelopeKey(r.step.Fleet())})
	r.step.Commit()
	return &snapshot{store: r.store, applied: s.applied}, nil
}

// addToView loads a row into r, unless the view for a level omits it. included lists that view's tables.
func (s *snapshot) addToView(r *restorer, level uint32, included []string, table string, row any) error {
	row, err := s.downgrade(table, row, level)
	if err != nil {
		return err
	}

	// The view declares a level that the client supports, instead of the fleet's.
	if table == tableFeatures {
		r.step.SetFeatures(max(level, entry.Level4), s.store.RolesSince())
		return nil
	}
	if !slices.Contains(included, table) || rowLevel(row) > level {
		return nil
	}
	if s.cancelsNewerCommand(row, level) || s.derivesNewerCommand(row, level) {
		return nil
	}

	load := tables[tableIndex(table)].load
	_ = load(r, wire.MustMarshal(row)) // a rejected row is left out
	return nil
}

// downgrade returns a row without the parts that a lower feature level cannot read, if the view
// cannot do without the row. It returns other rows unchanged.
func (s *snapshot) downgrade(table string, row any, level uint32) (any, error) {
	if shard, ok := row.(*state.Shard); ok && level < entry.Level8 {
		return withoutReasonCodes(shard), nil
	}
	if table == tableTrust || table == tableSigning {
		t, err := identity.ParseTrust(row.(*bytesRow).Bytes, s.store.Fleet().Root)
		if err != nil {
			return nil, err
		}
		if level < entry.Level6 {
			// These releases read only a trust.json that the fleet's first root key signed.
			return &bytesRow{t.Legacy().Raw()}, nil
		}
	}

	// Older releases store only one request for each log entry.
	if request, ok := row.(*state.DefineRequest); ok && level < entry.Level7 {
		return s.singleRequest(request), nil
	}

	// Older releases reject these fields. Omitting the whole row would orphan its requests.
	if d, ok := row.(*fleet.Definition); ok && level < entry.Level8 {
		legacy := *d
		legacy.Resumed = 0
		if level < entry.Level6 {
			legacy.Unpinned = 0
		}
		return &legacy, nil
	}
	return row, nil
}

// envelopeKey returns the secret key that marks an envelope.
func envelopeKey(f state.Fleet) []byte {
	key := identity.SecretKey{
		Fleet:  f.ID,
		N:      1,
		Public: "age1",
		Voters: []fleet.PublicKey{f.Root},
		Ring:   []byte(envelopeRing),
	}
	return identity.NewSecretKey(key).Encode()
}

// writeEnvelope writes an envelope with a view of s and all of complete.
func (s *snapshot) writeEnvelope(to io.Writer, level uint32, complete *snapshot) error {
	view, err := s.view(level)
	for err != nil && level > entry.BaseLevel { // the remaining rows are inconsistent, so retry at a lower level
		level--
		view, err = s.view(level)
	}
	if err != nil {
		return fmt.Errorf("build a view of the state for an older client: %w", err)
	}

	return writeSnapshot(to, func(emit func(string, any) error) error {
		return view.emitWithEnclosure(emit, complete)
	})
}

// emitWithEnclosure emits the rows of s, and all of enclosure as additional rows of the contents table.
func (s *snapshot) emitWithEnclosure(emit func(table string, row any) error, enclosure *snapshot) error {
	enclosed := false
	return s.emit(func(table string, row any) error {
		// Tables must be in order, so the chunks go before the first row of a later table. A view always
		// has such a row: its secret key.
		if !enclosed && tableIndex(table) > tableIndex(tableContents) {
			enclosed = true
			if err := enclosure.emitChunks(emit); err != nil {
				return err
			}
		}
		return emit(table, row)
	})
}

// emitChunks encodes the snapshot, and emits it in chunks as rows of the contents table.
func (s *snapshot) emitChunks(emit func(table string, row any) error) error {
	chunks := bufio.NewWriterSize(&chunkWriter{emit: emit}, chunkSize)
	if err := s.write(chunks); err != nil {
		return err
	}
	return chunks.Flush()
}

// chunkWriter emits its input as chunks.
type chunkWriter struct {
	emit func(table string, row any) error
	next uint32
}

func (w *chunkWriter) Write(b []byte) (int, error) {
	for data := range slices.Chunk(b, chunkSize) {
		head := binary.BigEndian.AppendUint32([]byte(chunkMagic), w.next)
		w.next++
		if err := w.emit(tableContents, &bytesRow{append(head, data...)}); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// IsEnvelope reports whether f was restored from an envelope, and so holds only its view.
func (f *FSM) IsEnvelope() bool {
	k := f.Store().SecretKey()
	return k != nil && bytes.Equal(k.Signed, envelopeKey(f.Store().Fleet()))
}

// Unwrap returns the complete state if f is an envelope, and otherwise f.
// Its errors are those of Restore.
func (f *FSM) Unwrap() (*FSM, error) {
	if !f.IsEnvelope() {
		return f, nil
	}

	// Contents returns the chunks in digest order, so sort them by their numbered prefix. Restore
	// detects a missing chunk from the snapshot's trailer.
	contents := slices.SortedFunc(slices.Values(f.Store().Contents()), bytes.Compare)

	const numberSize = 4
	var chunks []io.Reader
	for _, content := range contents {
		if rest, ok := bytes.CutPrefix(content, []byte(chunkMagic)); ok && len(rest) > numberSize {
			chunks = append(chunks, bytes.NewReader(rest[numberSize:]))
		}
	}

	complete := New(f.fleet)
	if err := complete.Restore(io.NopCloser(io.MultiReader(chunks...))); err != nil {
		return nil, err
	}
	return complete, nil
}
