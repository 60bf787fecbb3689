package raftfsm

// This file reads a snapshot, whose format is described in snapshotframes.go. A snapshot can come from a
// compromised voter, so it is verified in two passes:
//
//  1. Each row goes to the loader of its table, which verifies it and adds it to a new state.
//  2. checkWhole verifies the rules that span tables.
//
// Both passes also compare the new state with this replica's own, which must not be rolled back.

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Restore replaces the state with a snapshot. It verifies the checksums and, because the
// snapshot may come from another voter, all signed requests. On failure, it leaves the state
// unchanged and returns a fleet.Corrupt error.
func (f *FSM) Restore(from io.ReadCloser) error {
	defer from.Close()

	old := f.Store()
	r := newRestorer(f.fleet, old.Snapshot())
	defer r.step.Abort()
	if err := r.run(from); err != nil {
		return fleet.Errorf(fleet.Corrupt, "restore snapshot: %w", err)
	}

	r.step.Commit()
	f.store.Store(r.store)
	f.mark(nil)
	old.Abandon()
	f.setApplied(r.applied)
	return nil
}

// restorer builds a state from a snapshot.
type restorer struct {
	store *state.Store // the new state
	step  *step        // the open transaction on store, with the rows loaded so far
	old   *state.Store // the state that the snapshot replaces

	applied     uint64                   // the index of the last log entry that the snapshot covers
	hasApplied  bool                     // whether applied was loaded
	hasOperator bool                     // whether the genesis operator was loaded
	genesis     *identity.GenesisPayload // nil until it is loaded

	objects  map[proofID]objectID       // the object that each proof created, in the snapshot or in old
	names    map[fleet.NodeID]*string   // cache for expectedName; nil marks a lookup in progress
	defines  map[uint64][]*signedDefine // verified Define requests, by log index
	confined []confinedRequest          // requests that checkConfined must compare with their signers' roles
}

// newRestorer opens a transaction, which the caller must commit or abort.
func newRestorer(id fleet.ID, old *state.Store) *restorer {
	r := &restorer{
		store:   state.New(),
		old:     old,
		objects: map[proofID]objectID{},
		names:   map[fleet.NodeID]*string{},
		defines: map[uint64][]*signedDefine{},
	}
	r.step = &step{Txn: r.store.Write(), fleet: id}
	return r
}

var (
	errDuplicateRow = errors.New("duplicate row")
	errNoGenesis    = errors.New("the row precedes the genesis record")
)

type tableLoader struct {
	name string
	load func(*restorer, []byte) error
}

func tableIndex(name string) int {
	return slices.IndexFunc(tables, func(t tableLoader) bool { return t.name == name })
}

// tables lists the loader for each table, in snapshot order. Each loader relies on the tables
// before it.
var tables = []tableLoader{
	{tableApplied, loader((*restorer).loadApplied)},
	{tableFleet, loader((*restorer).loadFleet)},
	{tableTrust, loader((*restorer).loadTrust)},
	{tableClock, loader((*restorer).loadClock)},
	{tableTimeResets, loader((*restorer).loadTimeReset)},
	{tableOperators, loader((*restorer).loadOperator)},
	{tableAppoint, loader((*restorer).loadAppointment)},
	{tableLeases, loader((*restorer).loadLease)},
	{tableRequests, loader((*restorer).loadRequest)},
	{tableActivations, loader((*restorer).loadActivation)},
	{tableNodes, loader((*restorer).loadNode)},
	{tableRemovals, loader((*restorer).loadRemoval)},
	{tableContents, loader((*restorer).loadContent)},
	{tableSigning, loader((*restorer).loadSigningTrust)},
	{tableExecutions, loader((*restorer).loadExecution)},
	{tableCommands, loader((*restorer).loadCommand)},
	{tableShards, loader((*restorer).loadShard)},
	{tableNonces, loader((*restorer).loadNonce)},
	{tableTargets, loader((*restorer).loadTarget)},
	{tableGossipKeys, loader((*restorer).loadGossipKeys)},
	{tableFeatures, loader((*restorer).loadFeatures)},
	{tableMarks, loader((*restorer).loadMark)},
	{tableSchedules, loader((*restorer).loadSchedule)},
	{tableAccounts, loader((*restorer).loadPersonalAccount)},
	{tableAccountLogins, loader((*restorer).loadAccountLogin)},
	{tableSecretKey, loader((*restorer).loadSecretKey)},
	{tablePartial, loader((*restorer).loadPartialChange)},
	{tableAudit, loader((*restorer).loadAudit)},
	{tableConditions, loader((*restorer).loadCondition)},
	{tableDeliveries, loader((*restorer).loadDelivery)},
	{tableDefines, loader((*restorer).loadDefineRequest)},
	{tableDefined, loader((*restorer).loadDefinedContent)},
	{tableDefinitions, loader((*restorer).loadDefinition)},
}

// loader decodes a row for a typed function.
func loader[T any](load func(*restorer, *T) error) func(*restorer, []byte) error {
	return func(r *restorer, b []byte) error {
		row := new(T)
		if err := wire.UnmarshalStrict(b, row); err != nil {
			return err
		}
		return load(r, row)
	}
}

// readHeader checks a snapshot's magic bytes and version.
func readHeader(in *frameReader) error {
	head, err := in.read(len(magic) + 1)
	if err != nil {
		return fmt.Errorf("read header: %w", err)
	}
	if string(head[:len(magic)]) != magic {
		return errors.New("not a snapshot: invalid header")
	}

	version := head[len(magic)]
	if version > snapshotVersion {
		return &NewerError{fmt.Sprintf("it has version %d, this release supports version %d", version, snapshotVersion)}
	}
	if version != snapshotVersion {
		return fmt.Errorf("the snapshot has version %d, this release supports version %d", version, snapshotVersion)
	}

	in.sum.Write(head)
	return nil
}

// run loads and verifies a whole snapshot.
func (r *restorer) run(from io.Reader) error {
	in := &frameReader{r: bufio.NewReaderSize(from, 1<<16), sum: sha256.New()}
	if err := readHeader(in); err != nil {
		return err
	}

	table := 0
	for {
		fr, digest, err := in.next()
		if err != nil {
			return fmt.Errorf("read frame %d: %w", in.frames, err)
		}
		if fr.Table == tableEnd {
			return r.verifyTrailerAndState(in, fr.Row, digest)
		}

		// Search forward only, which enforces the order of the tables.
		for table < len(tables) && tables[table].name != fr.Table {
			table++
		}
		if table == len(tables) {
			return explainRejectedFrame(in, fr, fmt.Errorf("frame %d: the table %.32q is unknown or out of order", in.frames, fr.Table))
		}

		if err := tables[table].load(r, fr.Row); err != nil {
			return explainRejectedFrame(in, fr, fmt.Errorf("frame %d, table %s: %w", in.frames, fr.Table, err))
		}
		in.frames++
	}
}

// NewerError is in the chain of Restore's error if a newer release wrote the snapshot.
type NewerError struct{ Detail string }

// Error returns the detail.
func (e *NewerError) Error() string { return e.Detail }

// explainRejectedFrame explains why fr was rejected: with a NewerError if the snapshot has a feature
// level that this release does not know, otherwise with cause. New tables and fields
// can precede the feature level, so it reads ahead.
func explainRejectedFrame(in *frameReader, fr frame, cause error) error {
	for fr.Table != tableFeatures {
		var err error
		fr, _, err = in.next()
		if err != nil || fr.Table == tableEnd {
			return cause
		}
	}

	var row featuresRow
	if wire.Unmarshal(fr.Row, &row) != nil || row.Level <= entry.MaxLevel {
		return cause
	}
	return &NewerError{fmt.Sprintf("it has feature level %d, this release supports %d", row.Level, entry.MaxLevel)}
}

// verifyTrailerAndState verifies the trailer, then the invariants that span tables.
func (r *restorer) verifyTrailerAndState(in *frameReader, row []byte, digest fleet.Digest) error {
	var t trailer
	if err := wire.UnmarshalStrict(row, &t); err != nil {
		return fmt.Errorf("read trailer: %w", err)
	}
	if t.Frames != in.frames || t.Digest != digest {
		return errors.New("the trailer's frame count or checksum does not match the contents")
	}
	if n, err := io.CopyN(io.Discard, in.r, 1); n != 0 || !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the trailer")
	}
	return r.checkWhole()
}

// checkWhole verifies the invariants that span tables, and that nothing is rolled back.
func (r *restorer) checkWhole() error {
	if !r.hasApplied {
		return errors.New("the applied index is missing")
	}
	if r.genesis == nil {
		if r.old.Fleet().Genesis {
			return errors.New("an empty snapshot cannot replace this replica's state")
		}
		return nil
	}

	s := r.step
	if s.Trust() == nil || s.LastStamp() == 0 || !r.hasOperator {
		return errors.New("trust.json, the last timestamp or the first operator is missing")
	}
	if level, known := s.Features(), r.old.Features(); level < known {
		return fmt.Errorf("the snapshot has feature level %d, below the committed level %d", level, known)
	}

	checks := []func() error{
		r.checkTimeResets,
		r.checkAppointments,
		r.checkActivationUse,
		r.checkGossipKeys,
		r.checkSecretKey,
		r.checkRemovalsKept,
		r.checkReplacements,
		r.checkDefinitions,
		r.checkRoles,
		r.checkLeases,
		r.checkEffects,
		r.checkConfined,
		r.checkPersonalAccounts,
		r.checkAccountNames,
		r.checkExecutions,
		r.checkAudit,
		r.checkCommands,
		r.checkCancels,
	}
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// checkGossipKeys rejects a snapshot that rolls back a gossip key rotation.
func (r *restorer) checkGossipKeys() error {
	keys := r.step.GossipKeys()
	if known := r.old.GossipKeys(); known != nil && keys.Version < known.Version {
		return fmt.Errorf("version %d of the gossip keys would replace version %d", keys.Version, known.Version)
	}
	return nil
}
