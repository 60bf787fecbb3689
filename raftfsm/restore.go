package raftfsm

import (
	"bufio"
	"bytes"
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
	store   *state.Store
	old     *state.Store // the state that the snapshot replaces
	step    *step
	applied uint64

	hasApplied  bool
	hasOperator bool // whether the genesis operator was loaded
	genesis     *identity.GenesisPayload
	objects     map[proofID]objectID // the object that each proof created, in the snapshot or in old

	names map[fleet.NodeID]*string // cache for expectedName; nil marks a lookup in progress

	defines map[uint64][]*signedDefine // by log index

	confined []confinedRequest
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

// checkActivationUse rejects a snapshot in which more hosts enrolled with an activation than it counted.
func (r *restorer) checkActivationUse() error {
	s := r.step
	for _, stored := range s.Requests() {
		if stored.Kind != entry.KindCreateActivation {
			continue
		}
		req, err := entry.ParseCreateActivation(stored.Request)
		if err != nil {
			return err
		}

		// A revoked activation has no row, so only its limit is known.
		id := fleet.ActivationID(stored.Object)
		used := uint32(req.RegistrationLimit)
		if a := s.Activation(id); a != nil {
			used = a.Used
		}

		enrolled := len(s.NodesByActivation(id)) + len(s.RemovalsByActivation(id))
		if uint64(enrolled) > uint64(used) {
			return fmt.Errorf("%d nodes enrolled with activation %s, which was used %d times", enrolled, stored.Object, used)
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

// checkRemovalsKept rejects a snapshot that would let a removed host back in.
func (r *restorer) checkRemovalsKept() error {
	for _, known := range r.old.Removals() {
		if r.step.Removal(known.Node.ID) == nil {
			return fmt.Errorf("%s, but the snapshot omits the removal", state.RemovedText(known))
		}
	}
	return nil
}

// checkCommands compares each command with its invocations or its archived history.
func (r *restorer) checkCommands() error {
	for _, c := range r.step.Commands(0, "") {
		if err := r.checkHistory(c); err != nil {
			return err
		}
		if err := r.checkCounts(c); err != nil {
			return err
		}
		if err := r.checkRateControl(c); err != nil {
			return err
		}
	}
	return nil
}

func (r *restorer) checkCounts(c *fleet.Command) error {
	if c.History != nil {
		return nil // archived, so there are no rows to compare the counts with
	}

	counts := make([]uint32, len(c.Counts))
	var timedOut uint32
	for n := range shardCount(c) {
		for _, row := range r.step.Shard(c.ID, n) {
			if int(row.State) >= len(counts) {
				return fmt.Errorf("command %s has no counter for state %s", c.ID, row.State)
			}
			counts[row.State]++
			if unresponsive(&row) {
				timedOut++
			}
		}
	}

	unfinished := c.Unfinished() > 0
	if !slices.Equal(counts, c.Counts) || timedOut != c.Silent || unfinished != c.Open() {
		return fmt.Errorf("the counts of command %s do not match its invocations", c.ID)
	}
	return nil
}

func (r *restorer) loadApplied(row *appliedRow) error {
	if r.hasApplied {
		return errDuplicateRow
	}
	r.applied = row.Index
	r.hasApplied = true
	return nil
}

func (r *restorer) loadFleet(row *bytesRow) error {
	if r.genesis != nil {
		return errDuplicateRow
	}
	p, _, err := r.step.readGenesis(row.Bytes)
	if err != nil {
		return err
	}
	r.genesis = p
	return r.reserveKnownProofs()
}

// reserveKnownProofs records the objects that this replica's proofs created, so that the snapshot
// cannot reuse a proof for another object.
func (r *restorer) reserveKnownProofs() error {
	for _, stored := range r.old.Requests() {
		if stored.Proof == nil {
			continue
		}
		p, err := identity.ParseProof(stored.Proof)
		if err != nil {
			return err
		}
		r.objects[proofID{p.Key, p.Nonce}] = objectID{stored.Kind, stored.Object}
	}
	for _, stored := range r.old.SingleDefineRequests() {
		if stored.Attestation != nil {
			continue // it has no proof
		}
		p, err := identity.ParseProof(stored.Proof)
		if err != nil {
			return err
		}
		r.objects[proofID{p.Key, p.Nonce}] = entryID(entry.KindDefine, stored.Index)
	}
	return nil
}

func (r *restorer) loadTrust(row *bytesRow) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Trust() != nil {
		return errDuplicateRow
	}

	t, err := identity.ParseTrust(row.Bytes, r.step.Fleet().Root)
	if err != nil {
		return err
	}
	if known := r.old.Trust(); known != nil {
		if known.NewerThan(t.Epoch, t.Version) {
			return fmt.Errorf("trust.json of epoch %d, version %d would replace epoch %d, version %d",
				t.Epoch, t.Version, known.Epoch, known.Version)
		}
		if err := known.CheckRoot(t.Succession); err != nil {
			return err
		}
	}

	r.step.PutTrust(t)
	return nil
}

func (r *restorer) loadClock(row *clockRow) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.LastStamp() != 0 {
		return errDuplicateRow
	}
	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	r.step.SetStamp(row.Stamp)
	return nil
}

// loadOperator loads the genesis operator; loadAppointment creates the others.
func (r *restorer) loadOperator(row *fleet.Operator) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.hasOperator {
		return errDuplicateRow
	}
	if err := checkRowMatches("operator", string(row.Name), row, &r.genesis.Operator); err != nil {
		return err
	}
	r.step.PutOperator(row)
	r.hasOperator = true
	return nil
}

type (
	proofID struct {
		key   fleet.KeyID
		nonce [16]byte
	}
	objectID struct {
		kind entry.Kind
		id   string
	}
)

// entryID identifies an object by the log entry that made it.
func entryID(kind entry.Kind, index uint64) objectID {
	return objectID{kind, fmt.Sprint("entry ", index)}
}

// loadRequest verifies a stored signed request as of the time that it was applied. Each proof
// can create only one object, so an old command cannot be replayed under a new ID.
func (r *restorer) loadRequest(row *state.Request) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Request(row.Kind, row.Object) != nil {
		return errDuplicateRow
	}

	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	if row.Stamp > r.step.LastStamp() {
		return errors.New("the request is newer than the snapshot's last entry")
	}

	if row.Attestation != nil { // checkEffects verifies it
		if row.Kind != entry.KindAddTags || row.Proof != nil {
			return fmt.Errorf("voters cannot sign for %s %s", row.Kind, row.Object)
		}
		r.step.PutRequest(row)
		if err := checkLabelObject(row); err != nil {
			return err
		}
		return r.rejectBackdated(row)
	}

	switch row.Kind {
	case entry.KindCreateActivation, entry.KindSendCommand, entry.KindRemoveNode, entry.KindRenameNode, entry.KindPutTarget,
		entry.KindCancelCommand, entry.KindScheduleBackup, entry.KindAddTags, entry.KindSignal:
		if err := r.verifyOperatorRequest(row); err != nil {
			return err
		}
	case entry.KindLeave, entry.KindDerive: // loadRemoval and loadCommand verify them
		if err := r.rejectBackdated(row); err != nil {
			return err
		}
	case entry.KindEnrol: // loadNode verifies it
	default:
		return fmt.Errorf("unexpected stored request of kind %s", row.Kind)
	}

	r.step.PutRequest(row)
	return nil
}

// verifyOperatorRequest verifies the proof of a stored request, and the permissions of its signer.
func (r *restorer) verifyOperatorRequest(row *state.Request) error {
	operation := row.Kind.Operation()
	p, op, err := authorize(r.step.View, r.operatorAt(row.Stamp), entry.MaxLevel, operation, row.Stamp, row.Request, row.Proof)
	if err != nil {
		return err
	}

	if err := checkMayReplace(row, op); err != nil {
		return err
	}
	switch row.Kind { //nolint:exhaustive // the others need no more
	case entry.KindScheduleBackup:
		err = mayBackUp(op)
	case entry.KindAddTags:
		err = checkLabelObject(row)
	case entry.KindSignal:
		err = checkSignalObject(r.step.View, row)
	}
	if err != nil {
		return err
	}

	// Role limits depend on the hosts' labels, which are not loaded yet.
	r.queuePermissionCheck(op, operation, row)

	if err := r.useProof(proofID{p.Key, p.Nonce}, objectID{row.Kind, row.Object}); err != nil {
		return err
	}
	return r.rejectBackdated(row)
}

// rejectBackdated rejects a request that predates this replica's last entry but is not in its
// state. Stamps never decrease, so such a request was never committed. Without this check, a
// revoked operator could forge requests dated before the revocation.
func (r *restorer) rejectBackdated(row *state.Request) error {
	if known := r.old.Request(row.Kind, row.Object); known == nil && row.Stamp < r.old.LastStamp() {
		return fmt.Errorf("%s %s is dated %s, but this replica never applied it", row.Kind, row.Object, formatTime(row.Stamp))
	}
	return nil
}

// useProof records the object that a proof created, and rejects its reuse for another.
func (r *restorer) useProof(proof proofID, object objectID) error {
	if made, ok := r.objects[proof]; ok && made != object {
		return fmt.Errorf("the signature of %s %s is reused for %s %s", made.kind, made.id, object.kind, object.id)
	}
	r.objects[proof] = object
	return nil
}

// signedBy returns an object's signed request and the signer's name.
func (r *restorer) signedBy(kind entry.Kind, object string) (*state.Request, fleet.OperatorName, error) {
	stored := r.step.Request(kind, object)
	if stored == nil {
		return nil, "", fmt.Errorf("no signed request for %s %s", kind, object)
	}
	p, err := identity.ParseProof(stored.Proof)
	if err != nil {
		return nil, "", err
	}
	return stored, p.Operator, nil
}

func (r *restorer) loadActivation(row *fleet.Activation) error {
	if r.step.Activation(row.ID) != nil {
		return errDuplicateRow
	}

	stored, op, err := r.signedBy(entry.KindCreateActivation, string(row.ID))
	if err != nil {
		return err
	}
	req, err := entry.ParseCreateActivation(stored.Request)
	if err != nil {
		return err
	}
	want, err := newActivation(row.ID, op, stored.Stamp, req)
	if err != nil {
		return err
	}

	want.Used = row.Used // not signed; see checkActivationUse
	if err := checkRowMatches("activation", string(row.ID), row, want); err != nil {
		return err
	}
	if row.Used > row.Limit {
		return fmt.Errorf("activation %s was used %d times, exceeding its limit of %d", row.ID, row.Used, row.Limit)
	}

	r.step.PutActivation(row)
	return nil
}

// loadNode verifies a host's enrollment. checkLabels verifies its labels; its address cannot
// be verified.
func (r *restorer) loadNode(row *fleet.Node) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Node(row.ID) != nil || r.step.NodeByKey(row.Key) != nil {
		return errDuplicateRow
	}
	if err := r.checkNode(row); err != nil {
		return err
	}
	r.step.PutNode(row)
	return nil
}

// checkNode verifies the row of an enrolled or removed host.
func (r *restorer) checkNode(row *fleet.Node) error {
	want := &fleet.Node{}
	var err error
	if row.Activation == "" {
		*want = r.genesis.Node // only the first host has no activation
	} else {
		want, err = r.verifyEnrollment(row.ID)
		if err != nil {
			return err
		}
	}
	want.Name, err = r.expectedName(want)
	if err != nil {
		return err
	}

	// These fields change after enrollment.
	want.Address = row.Address
	want.AddressEpoch = row.AddressEpoch
	want.Labels = row.Labels
	want.Index = row.Index
	if err := checkRowMatches("node", string(row.ID), row, want); err != nil {
		return err
	}

	if err := identity.CheckAddress(row.Address); err != nil {
		return err
	}
	for k, v := range row.Labels {
		if err := fleet.CheckLabel(k, v); err != nil {
			return err
		}
	}
	return nil
}

// loadRemoval verifies that an operator or the host itself requested the removal. A host
// cannot be both enrolled and removed.
func (r *restorer) loadRemoval(row *fleet.Removal) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	id := row.Node.ID
	if r.step.Node(id) != nil || r.step.Removal(id) != nil {
		return errDuplicateRow
	}

	if err := r.checkNode(&row.Node); err != nil {
		return err
	}
	if r.step.Trust().HasVoter(id) {
		return fmt.Errorf("node %s is removed, but trust.json lists it as a voter", id)
	}

	check := r.checkRemoved
	switch {
	case row.ReplacedBy != "":
		check = r.checkReplaced
	case row.Operator == "":
		check = r.checkLeave
	}
	if err := check(row); err != nil {
		return err
	}
	r.step.PutRemoval(row)
	return nil
}

// checkRemoved verifies that an operator asked for a removal.
func (r *restorer) checkRemoved(row *fleet.Removal) error {
	id := row.Node.ID
	stored, op, err := r.signedBy(entry.KindRemoveNode, string(id))
	if err != nil {
		return err
	}
	req, err := entry.ParseRemoveNode(stored.Request)
	if err != nil {
		return err
	}
	if req.InstanceId != string(id) || op != row.Operator || stored.Stamp != row.At {
		return fmt.Errorf("the removal of node %s does not match its signed request", id)
	}
	return nil
}

// checkLeave verifies a host's signed leave request.
func (r *restorer) checkLeave(row *fleet.Removal) error {
	id := row.Node.ID
	stored := r.step.Request(entry.KindLeave, string(id))
	if stored == nil {
		return fmt.Errorf("node %s has no signed leave request", id)
	}

	l, err := identity.ParseLeave(stored.Request)
	if err != nil {
		return err
	}
	if err := l.Verify(row.Node.Key); err != nil {
		return err
	}
	if err := checkLeaveAge(l, row.Node.Name, stored.Stamp); err != nil {
		return err
	}
	if l.Fleet != r.step.fleet || l.Node != id || stored.Stamp != row.At {
		return fmt.Errorf("the removal of node %s does not match its signed request", id)
	}
	return nil
}

// verifyEnrollment verifies a host's join request and returns its row as of enrollment.
func (r *restorer) verifyEnrollment(id fleet.NodeID) (*fleet.Node, error) {
	stored := r.step.Request(entry.KindEnrol, string(id))
	if stored == nil {
		return nil, fmt.Errorf("node %s has no signed join request", id)
	}
	p, req, err := identity.ParseJoinRequest(stored.Request)
	if err != nil {
		return nil, err
	}

	activation, _, err := r.signedBy(entry.KindCreateActivation, string(p.Activation))
	if err != nil {
		return nil, err
	}
	areq, err := entry.ParseCreateActivation(activation.Request)
	if err != nil {
		return nil, err
	}

	if p.Fleet != r.step.fleet || fleet.NodeIDOf(p.Key) != id {
		return nil, fmt.Errorf("the join request of node %s is for another node or fleet", id)
	}
	if err := req.Verify(areq.Key()); err != nil {
		return nil, err
	}
	expires, err := areq.Expires(activation.Stamp)
	if err != nil {
		return nil, err
	}
	if stored.Stamp < activation.Stamp || stored.Stamp >= expires {
		return nil, fmt.Errorf("node %s enrolled when activation %s was not valid", id, p.Activation)
	}

	n := newNode(&p, areq.DefaultInstanceName, stored.Stamp)
	n.Replaces = fleet.NodeID(areq.Replaces)
	return n, nil
}

func (r *restorer) loadContent(row *bytesRow) error {
	if r.step.Content(fleet.Sum(row.Bytes)) != nil {
		return errDuplicateRow
	}
	r.step.PutContent(row.Bytes)
	return nil
}

// loadCommand verifies a command by rebuilding it from its signed request. Targets named by ID
// can be verified, but past selector matches cannot.
func (r *restorer) loadCommand(row *fleet.Command) error {
	if r.step.Command(row.ID) != nil {
		return errDuplicateRow
	}

	rebuild := r.sentCommand
	if row.Execution != "" {
		rebuild = r.derivedCommand
	}
	want, req, err := rebuild(row)
	if err != nil {
		return err
	}

	// These fields change after the command is created.
	want.Mint = row.Mint
	want.Counts = row.Counts
	want.Silent = row.Silent
	want.Ended = row.Ended
	want.Index = row.Index
	want.History = row.History
	if err := r.restoreExtension(want, row.ExtendedTo); err != nil {
		return err
	}
	if err := checkRowMatches("command", string(row.ID), row, want); err != nil {
		return err
	}

	if err := checkTargets(row.Targets, req.InstanceIds); err != nil {
		return fmt.Errorf("command %s: %w", row.ID, err)
	}
	if err := checkSelected(row.Targets, req.Targets); err != nil {
		return fmt.Errorf("command %s: %w", row.ID, err)
	}

	// The voters signed a derived command with its targets.
	if known := r.old.Command(row.ID); known != nil && row.Execution == "" {
		if known.Request != row.Request || !slices.Equal(known.Targets, row.Targets) {
			return fmt.Errorf("the request or targets of command %s differ from this replica's", row.ID)
		}
	}

	m := row.Mint
	if m.N == 0 || m.NotBefore < row.Created || m.NotBefore > row.Expires+int64(entry.Skew) {
		return fmt.Errorf("command %s has an invalid ticket authorization (mint)", row.ID)
	}
	if len(row.Counts) < countedStates {
		return fmt.Errorf("command %s has invalid counts", row.ID)
	}

	r.step.PutCommand(row)
	return nil
}

// sentCommand returns the row that an operator's command had when it was created.
func (r *restorer) sentCommand(row *fleet.Command) (*fleet.Command, *entry.SendCommandV1, error) {
	if fleet.IsDerivedID(string(row.ID)) {
		return nil, nil, reservedID(string(row.ID))
	}
	stored, op, err := r.signedBy(entry.KindSendCommand, string(row.ID))
	if err != nil {
		return nil, nil, err
	}
	req, err := entry.ParseSendCommand(stored.Request)
	if err != nil {
		return nil, nil, err
	}

	e := &entry.SendCommand{
		Authority:        entry.Authority{Stamp: stored.Stamp, ID: string(row.ID), Request: stored.Request, Proof: stored.Proof},
		Document:         r.step.Content(row.Document),
		Version:          row.DocumentVersion,
		ExecutionSeconds: row.ExecutionSeconds,
	}

	if err := e.Check(); err != nil {
		return nil, nil, err
	}
	c, err := newCommand(e, req, op, stored.Stamp, row.Targets)
	if err != nil {
		return nil, nil, err
	}
	if c.RunAs == fleet.Personal {
		c.Personal = row.Personal // not signed; see checkStoredGrant and checkPersonalAccounts
	}
	return c, req, nil
}

// checkTargets verifies that targets is sorted and matches the IDs in the request, if it names any.
func checkTargets(targets []fleet.NodeID, named []string) error {
	for i, id := range targets {
		if _, err := fleet.ParseNodeID(string(id)); err != nil {
			return err
		}
		if i > 0 && targets[i-1] >= id {
			return errors.New("the targets are not sorted")
		}
		if len(named) > 0 && !slices.Contains(named, string(id)) {
			return fmt.Errorf("target %s is not in the signed request", id)
		}
	}
	if len(named) > 0 && len(named) != len(targets) {
		return errors.New("the targets do not match the signed request")
	}
	return nil
}

// checkSelected verifies that targets is a subset of every InstanceIds selector, and equal to
// it if that is the only selector.
func checkSelected(targets []fleet.NodeID, selectors []fleet.Target) error {
	for _, s := range selectors {
		if s.Key != "InstanceIds" || slices.Contains(s.Values, "*") {
			continue
		}

		named := make(map[string]bool, len(s.Values))
		for _, id := range s.Values {
			named[id] = true
		}
		for _, id := range targets {
			if !named[string(id)] {
				return fmt.Errorf("target %s is not in the signed request", id)
			}
		}
		if len(selectors) == 1 && len(named) != len(targets) {
			return errors.New("the targets do not match the signed request")
		}
	}
	return nil
}

func (r *restorer) loadShard(row *state.Shard) error {
	c := r.step.Command(row.Command)
	if c == nil {
		return fmt.Errorf("unknown command %s", row.Command)
	}
	if c.History != nil {
		return fmt.Errorf("command %s is archived but still has invocation rows", c.ID)
	}

	targets := uint64(len(c.Targets))
	begin := uint64(row.N) * fleet.ShardSize
	if begin >= targets || uint64(len(row.Rows)) != min(targets-begin, fleet.ShardSize) {
		return fmt.Errorf("shard %d of command %s does not match the number of targets", row.N, c.ID)
	}

	for i := range row.Rows {
		inv := &row.Rows[i]
		decided := inv.Decided > 0
		if uint64(inv.Index) != begin+uint64(i) || !inv.State.Valid() || inv.State.Final() != decided {
			return fmt.Errorf("invocation %d of command %s is invalid", inv.Index, c.ID)
		}
	}
	r.step.PutShard(row)
	return nil
}

func (r *restorer) loadNonce(row *state.Nonce) error {
	if r.step.Nonce(row.Key, row.Nonce) != nil {
		return errDuplicateRow
	}
	r.step.PutNonce(row)
	return nil
}

// loadTarget verifies a saved target by rebuilding it from its signed request. It cannot
// detect that a deleted target was restored, and detects a rollback only if this replica has
// the newer version.
func (r *restorer) loadTarget(row *fleet.SavedTarget) error {
	if r.step.SavedTarget(row.Name) != nil {
		return errDuplicateRow
	}

	stored, op, err := r.signedBy(entry.KindPutTarget, string(row.Name))
	if err != nil {
		return err
	}
	req, err := entry.ParsePutTarget(stored.Request)
	if err != nil {
		return err
	}
	if err := checkRowMatches("target", string(row.Name), row, newTarget(req, op, stored.Stamp)); err != nil {
		return err
	}

	if known := r.old.SavedTarget(row.Name); known != nil && row.Modified < known.Modified {
		return fmt.Errorf("target %s would be rolled back to an older version", row.Name)
	}
	r.step.PutSavedTarget(row)
	return nil
}

var (
	errDuplicateRow = errors.New("duplicate row")
	errNoGenesis    = errors.New("the row precedes the genesis record")
)

// checkRowMatches compares a snapshot row with the row rebuilt from its signed request.
func checkRowMatches(what, id string, got, want any) error {
	if !bytes.Equal(wire.MustMarshal(got), wire.MustMarshal(want)) {
		return fmt.Errorf("%s %s does not match its signed request", what, id)
	}
	return nil
}
