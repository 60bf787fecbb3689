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
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// EnvelopeLevel is the lowest feature level of an envelope, that of release 0.2.0.
	EnvelopeLevel uint32 = 4

	// A chunk is chunkMagic, its number as u32 and up to chunkSize bytes.
	chunkMagic = "FLEETENV"
	chunkSize  = 1 << 20

	// envelopeRing is an invalid age file. The error of older releases quotes its second line.
	envelopeRing = "age-encryption.org/v1\nThis backup is intact, but this release cannot restore it. Upgrade fleet on this machine, then try again.\n"
)

// viewTables lists tables by the lowest feature level whose view includes them. Unlisted
// tables are never included.
var viewTables = map[uint32][]string{
	entry.BaseLevel: {tableApplied, tableFleet, tableTrust, tableClock, tableOperators},
	EnvelopeLevel:   {tableAppoint, tableRequests, tableActivations, tableNodes, tableRemovals, tableContents, tableCommands, tableShards, tableTargets},
	entry.RoleLevel: {tableLeases, tableSigning, tableExecutions, tableAudit, tableDeliveries, tableDefines, tableDefined, tableDefinitions},
}

// rowLevel returns the lowest feature level whose view can include row. Older releases reject
// unknown fields, so TestViewFields fails when a row type gains one.
func rowLevel(row any) uint32 {
	level, needsRoles := entry.BaseLevel, false
	switch row := row.(type) {
	case *state.Appointment:
		level, needsRoles = row.Kind.Level(), row.Kind == entry.KindDefine || entry.NeedsRoleLevel(row.Request)
		if slices.ContainsFunc(row.Contents, entry.NeedsAccessLevel) {
			level = entry.AccessLevel
		}
	case *state.Lease:
		if row.Creator != "" || row.Withdrawn != 0 && row.Login == nil || entry.NeedsAccessLevel(row.Request) {
			level = entry.AccessLevel
		}
	case *state.Request:
		// A cancellation is invalid without its command, which the view may lack.
		level, needsRoles = row.Kind.Level(), row.Kind == entry.KindAddTags || row.Kind == entry.KindCancelCommand || entry.NeedsRoleLevel(row.Request)
		if row.Kind == entry.KindScheduleBackup && entry.NamesAudit(row.Request) {
			level = entry.RecoveryLevel
		}
		if row.Kind == entry.KindSendCommand && entry.NeedsAccessLevel(row.Request) {
			level = entry.AccessLevel
		}
		if row.Kind == entry.KindSendCommand && entry.NeedsDestinationLevel(row.Request) {
			level = entry.DestinationLevel
		}
		if _, action, _ := strings.Cut(row.Object, "/"); row.Kind == entry.KindSignal && action == fleet.SignalForceStop {
			level = entry.RunbookLevel
		}
		if row.Kind == entry.KindSignal && entry.NeedsRoundLevel(row.Request) {
			level = entry.RoundLevel
		}
		if row.Kind == entry.KindSendCommand && entry.NeedsPatchRunLevel(row.Request) {
			level = entry.PatchRunLevel
		}
	case *state.Execution:
		if slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Protected || s.Lock != nil }) {
			level = entry.RunbookLevel
		}
		if slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Turns }) {
			level = entry.PatchLevel
		}
		if slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Asked != "" }) {
			level = entry.GuardLevel
		}
		if slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Round > 0 }) {
			level = entry.RoundLevel
		}
		if row.LeftOut != nil {
			level = entry.CoverageLevel
		}
	case *fleet.Command:
		needsRoles = row.Open() // an open command may depend on a cancel request
		if row.Turns {
			level = entry.PatchLevel
		}
		if row.Destinations != "" {
			level = entry.DestinationLevel
		}
		if row.PatchRun != nil {
			level = entry.PatchRunLevel
		}
	}
	if needsRoles {
		return max(level, entry.RoleLevel)
	}
	return level
}

// cancelsNewerCommand reports whether row cancels a command that the view for a level omits. Such a
// row would make the whole view invalid.
func (s *snapshot) cancelsNewerCommand(row any, level uint32) bool {
	request, ok := row.(*state.Request)
	if !ok || request.Kind != entry.KindCancelCommand {
		return false
	}
	cancel, err := entry.ParseCancelCommand(request.Request)
	if err != nil {
		return false // loading the row rejects it
	}
	sent := s.store.Request(entry.KindSendCommand, cancel.CommandId)
	return sent != nil && rowLevel(sent) > level
}

// view returns the subset of the snapshot that a release at the given feature level can
// verify. It omits rows of higher levels. Rows that depend on omitted ones then fail
// verification, and are omitted too.
func (s *snapshot) view(level uint32) (*snapshot, error) {
	var included []string
	for l := range level + 1 {
		included = append(included, viewTables[l]...)
	}
	r := newRestorer(s.store.Fleet().ID, state.New())
	defer r.step.Abort()
	err := s.emit(func(table string, row any) error {
		if table == tableTrust || table == tableSigning {
			t, err := identity.ParseTrust(row.(*bytesRow).Bytes, s.store.Fleet().Root)
			if err != nil {
				return err
			} else if level < entry.RecoveryLevel {
				row = &bytesRow{t.Legacy().Raw()}
			}
		}
		if d, ok := row.(*fleet.Definition); ok && level < entry.GuardLevel { // omitting the row would orphan its requests
			legacy := *d
			legacy.Unpinned, row = 0, &legacy
		}
		if table == tableFeatures {
			r.step.SetFeatures(max(level, EnvelopeLevel), s.store.RolesSince())
		} else if slices.Contains(included, table) && rowLevel(row) <= level && !s.cancelsNewerCommand(row, level) {
			_ = tables[tableIndex(table)].load(r, wire.MustMarshal(row)) // a rejected row is left out
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if err := r.checkWhole(); err != nil {
		return nil, err
	}
	r.step.PutSecretKey(&state.SecretKey{N: 1, Signed: envelopeKey(r.step.Fleet())})
	r.step.Commit()
	return &snapshot{store: r.store, applied: s.applied}, nil
}

func envelopeKey(f state.Fleet) []byte {
	return identity.NewSecretKey(identity.SecretKey{Fleet: f.ID, N: 1, Public: "age1", Voters: []fleet.PublicKey{f.Root}, Ring: []byte(envelopeRing)}).Encode()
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
		enclosed := false
		return view.emit(func(table string, row any) error {
			if !enclosed && tableIndex(table) > tableIndex(tableContents) {
				enclosed = true
				chunks := bufio.NewWriterSize(&chunkWriter{emit: emit}, chunkSize)
				if err := complete.write(chunks); err != nil {
					return err
				}
				if err := chunks.Flush(); err != nil {
					return err
				}
			}
			return emit(table, row)
		})
	})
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
	var chunks []io.Reader
	for _, content := range slices.SortedFunc(slices.Values(f.Store().Contents()), bytes.Compare) {
		if rest, ok := bytes.CutPrefix(content, []byte(chunkMagic)); ok && len(rest) > 4 {
			chunks = append(chunks, bytes.NewReader(rest[4:]))
		}
	}
	complete := New(f.fleet)
	if err := complete.Restore(io.NopCloser(io.MultiReader(chunks...))); err != nil {
		return nil, err
	}
	return complete, nil
}
