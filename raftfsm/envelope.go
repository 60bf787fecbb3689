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
	EnvelopeLevel: {
		tableAppoint, tableRequests, tableActivations, tableNodes, tableRemovals,
		tableContents, tableCommands, tableShards, tableTargets,
	},
	entry.RoleLevel: {
		tableLeases, tableSigning, tableExecutions, tableAudit,
		tableDeliveries, tableDefines, tableDefined, tableDefinitions,
	},
}

// rowLevel returns the lowest feature level whose view can include row. Older releases reject
// unknown fields, so TestViewFields fails when a row type gains one.
func rowLevel(row any) uint32 {
	switch row := row.(type) {
	case *state.Appointment:
		return appointmentLevel(row)
	case *state.Lease:
		return leaseLevel(row)
	case *state.Request:
		return requestLevel(row)
	case *state.Execution:
		return executionLevel(row)
	case *fleet.Command:
		return commandLevel(row)
	case *state.DefineRequest:
		if row.Attestation != nil {
			return entry.RunbookCallsLevel
		}
	}
	return entry.BaseLevel
}

// In the functions below, the first case that matches decides, so a new level goes on top.

func appointmentLevel(row *state.Appointment) uint32 {
	switch {
	case slices.ContainsFunc(row.Contents, entry.NeedsPersonalAccountLevel):
		return entry.PersonalAccountLevel
	case slices.ContainsFunc(row.Contents, entry.NeedsAccessLevel):
		return entry.AccessLevel
	case row.Kind == entry.KindDefine, entry.NeedsRoleLevel(row.Request):
		return max(row.Kind.Level(), entry.RoleLevel)
	}
	return row.Kind.Level()
}

func leaseLevel(row *state.Lease) uint32 {
	withdrawn := row.Withdrawn != 0 && row.Login == nil // at lower levels, only logins are withdrawn
	if row.Creator != "" || withdrawn || entry.NeedsAccessLevel(row.Request) {
		return entry.AccessLevel
	}
	return entry.BaseLevel
}

func requestLevel(row *state.Request) uint32 {
	isCommand := row.Kind == entry.KindSendCommand
	isSignal := row.Kind == entry.KindSignal
	_, action, _ := strings.Cut(row.Object, "/")

	switch {
	case isCommand && entry.NeedsPersonalAccountLevel(row.Request):
		return entry.PersonalAccountLevel
	case isCommand && entry.NeedsPackageCheckLevel(row.Request):
		return entry.PackageCheckLevel
	case isCommand && entry.NeedsPatchRunLevel(row.Request):
		return entry.PatchRunLevel
	case row.Kind == entry.KindScheduleBackup && entry.NeedsBackupKeysLevel(row.Request):
		return entry.BackupKeysLevel
	case isSignal && entry.NeedsRoundLevel(row.Request):
		return entry.RoundLevel
	case isSignal && action == fleet.SignalForceStop:
		return entry.RunbookLevel
	case isCommand && entry.NeedsDestinationLevel(row.Request):
		return entry.DestinationLevel
	case isCommand && entry.NeedsAccessLevel(row.Request):
		return entry.AccessLevel
	case row.Kind == entry.KindScheduleBackup && entry.NamesAudit(row.Request):
		return entry.RecoveryLevel
	case row.Kind == entry.KindAddTags, row.Kind == entry.KindCancelCommand, entry.NeedsRoleLevel(row.Request):
		// A cancellation is invalid without its command, which the view may lack.
		return max(row.Kind.Level(), entry.RoleLevel)
	}
	return row.Kind.Level()
}

func executionLevel(row *state.Execution) uint32 {
	switch {
	case row.LeftOut != nil:
		return entry.CoverageLevel
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Round > 0 }):
		return entry.RoundLevel
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Asked != "" }):
		return entry.GuardLevel
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Turns }):
		return entry.PatchLevel
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Protected || s.Lock != nil }):
		return entry.RunbookLevel
	}
	return entry.BaseLevel
}

func commandLevel(row *fleet.Command) uint32 {
	switch {
	case row.ExtendedTo != 0:
		return entry.ExtendLevel
	case row.Personal != nil:
		return entry.PersonalAccountLevel
	case row.PatchRun != nil:
		return entry.PatchRunLevel
	case row.Destinations != "":
		return entry.DestinationLevel
	case row.Turns:
		return entry.PatchLevel
	case row.Open(): // an open command may depend on a cancel request
		return entry.RoleLevel
	}
	return entry.BaseLevel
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
	if c := s.store.Command(fleet.CommandID(cancel.CommandId)); c != nil && commandLevel(c) > level {
		return true
	}
	sent := s.store.Request(entry.KindSendCommand, cancel.CommandId)
	return sent != nil && rowLevel(sent) > level
}

// derivesNewerCommand is like cancelsNewerCommand, for the request with which a run sent a command.
func (s *snapshot) derivesNewerCommand(row any, level uint32) bool {
	request, ok := row.(*state.Request)
	if !ok || request.Kind != entry.KindDerive {
		return false
	}
	c := s.store.Command(fleet.CommandID(request.Object))
	return c != nil && commandLevel(c) > level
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
		row, err := s.downgrade(table, row, level)
		if err != nil {
			return err
		}

		if table == tableFeatures {
			r.step.SetFeatures(max(level, EnvelopeLevel), s.store.RolesSince())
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

// downgrade returns a row without the parts that a lower feature level cannot read, if the view
// cannot do without the row. It returns other rows unchanged.
func (s *snapshot) downgrade(table string, row any, level uint32) (any, error) {
	if table == tableTrust || table == tableSigning {
		t, err := identity.ParseTrust(row.(*bytesRow).Bytes, s.store.Fleet().Root)
		if err != nil {
			return nil, err
		}
		if level < entry.RecoveryLevel {
			return &bytesRow{t.Legacy().Raw()}, nil
		}
	}

	if request, ok := row.(*state.DefineRequest); ok && level < entry.ChangeLevel {
		return s.singleRequest(request), nil
	}
	if d, ok := row.(*fleet.Definition); ok && level < entry.GuardLevel { // omitting the row would orphan its requests
		legacy := *d
		legacy.Unpinned = 0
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
		enclosed := false
		return view.emit(func(table string, row any) error {
			// Tables must be in order, so the chunks go directly after the view's own contents.
			if !enclosed && tableIndex(table) > tableIndex(tableContents) {
				enclosed = true
				if err := complete.emitChunks(emit); err != nil {
					return err
				}
			}
			return emit(table, row)
		})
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
