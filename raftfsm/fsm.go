// Package raftfsm is the Raft state machine that builds the fleet's state from the replicated
// log. Each entry kind has a handler that validates and applies it.
//
// An entry has one of three outcomes. If it is accepted, the Answer has a value. If it is
// rejected, the Answer has an error, the state is unchanged, and every replica rejects it too.
// If it cannot be decoded, because it is corrupt or from a newer release, Apply panics, since
// continuing would diverge from the other replicas.
//
// Operator requests are verified here, not only by the leader. The entry carries the exact
// signed request, and Apply checks it against the operator's row, so a compromised leader
// cannot add hosts, activations or commands. The signed request is stored with its object, and
// Restore verifies it again. Otherwise a snapshot from another host could bypass Apply's
// checks.
//
// This package, entry and state must be deterministic: they use no clock, randomness,
// environment, logger or goroutines. Apply only changes the state and passes audit lines to
// the Trail. To react to changes, watch the state.
package raftfsm

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Answer is what Apply returns for an entry.
type Answer struct {
	// Value depends on the kind of entry; it is shared and must not be changed.
	//
	//	Genesis, Trust                 *identity.Trust
	//	CreateActivation               *fleet.Activation
	//	DeleteActivation               fleet.ActivationID
	//	Enrol, Address                 *fleet.Node
	//	AddTags, RemoveTags            *fleet.Node; nil when a retry finds it removed
	//	RemoveNode, Leave              *fleet.Removal
	//	RenameNode                     *fleet.Node; nil when a retry finds it removed
	//	CreateOperator                 *fleet.Operator
	//	AppointOperator, PutOperator   *fleet.Operator
	//	DeleteOperator                 fleet.OperatorName
	//	SendCommand, Mint, Expire      *fleet.Command
	//	CancelCommand, Release, Seal   *fleet.Command
	//	Results                        []fleet.Invocation, the current rows; empty for an archived command
	//	PutTarget                      *fleet.SavedTarget
	//	DeleteTarget                   fleet.TargetName
	//	GossipKey                      *state.GossipKeys
	//	SecretKey                      *state.SecretKey
	//	Retire                         int, the number of commands and executions deleted
	//	Features                       uint32, the level
	//	Marks, Define, Notes           nil
	//	Delivered, Change              nil
	//	CreateLease, RevokeLease       *state.Lease
	//	Signal                         string, the ID of the execution
	//	Derive                         *state.Execution
	//	ScheduleBackup                 *fleet.BackupSchedule; only its name if it was deleted
	Value any

	Err   error  // why the entry was rejected; the same on every replica
	Index uint64 // the entry's log index

	// Retry means that the entry was accepted but wrote nothing, because its signed requests were
	// applied before.
	Retry bool
}

// FSM is the state machine of one replica. Raft serializes Apply, Snapshot and Restore; the
// other methods are safe for concurrent use.
type FSM struct {
	fleet fleet.ID
	store atomic.Pointer[state.Store]
	trail Trail // nil if audit lines are not stored
	draft bool  // see Draft

	mu          sync.Mutex    // guards the fields below
	applied     uint64        // index of the last entry that was applied
	advanced    chan struct{} // closed and replaced when applied changes
	marked      *marked       // nil before the first Marks entry, and after a restore
	markChanged chan struct{} // closed and replaced when marked changes
}

var _ raft.FSM = (*FSM)(nil)

// New returns an empty state machine for a fleet. Its first entry must be Genesis.
func New(fleetID fleet.ID) *FSM {
	f := &FSM{fleet: fleetID, advanced: make(chan struct{}), markChanged: make(chan struct{})}
	f.store.Store(state.New())
	return f
}

// Store returns the current state store. Restore replaces the store; see state.Store.Abandoned.
func (f *FSM) Store() *state.Store { return f.store.Load() }

// Applied returns the index of the last applied entry, including rejected ones. Raft's
// AppliedIndex can be ahead of it.
func (f *FSM) Applied() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.applied
}

// WaitApplied blocks until Applied reaches index. Pass only an index that Applied returned on
// some replica: Raft's internal entries are never applied here, so the log's last index may
// never be reached.
func (f *FSM) WaitApplied(ctx context.Context, index uint64) error {
	for {
		f.mu.Lock()
		applied, advanced := f.applied, f.advanced
		f.mu.Unlock()
		if applied >= index {
			return nil
		}

		select {
		case <-advanced:
		case <-ctx.Done():
			return fmt.Errorf("wait for log entry %d to be applied (currently at %d): %w", index, applied, context.Cause(ctx))
		}
	}
}

func (f *FSM) setApplied(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied = index
	close(f.advanced)
	f.advanced = make(chan struct{})
}

// Apply applies one committed entry and returns an Answer. It panics if the
// entry cannot be read.
func (f *FSM) Apply(log *raft.Log) any {
	if log.Type != raft.LogCommand {
		return nil // Raft's own entries change nothing here
	}
	body, err := entry.Decode(log.Data)
	if err != nil {
		panic(fmt.Sprintf("log entry %d: %v; this voter stops rather than diverge from the others", log.Index, err))
	}

	answer := f.evaluate(f.Store(), log.Index, body, true)
	if body.Kind() == entry.KindMarks && answer.Err == nil {
		f.mark(&marked{index: log.Index, store: f.Store().Snapshot()})
	}
	f.setApplied(log.Index)
	return answer
}

// Try is a dry run: it returns what Apply would if body were the next entry. Proposers use it
// to fail early, but only Apply's result is authoritative.
func (f *FSM) Try(body entry.Body) Answer {
	return f.evaluate(f.Store().Snapshot(), f.Applied()+1, body, false)
}

// evaluate runs an entry in one transaction. A rejected entry aborts it, so handlers need not
// undo their writes.
func (f *FSM) evaluate(store *state.Store, index uint64, body entry.Body, commit bool) Answer {
	txn := store.Write()
	defer txn.Abort()

	s := &step{Txn: txn, fleet: f.fleet, index: index, draft: f.draft}
	// Clear s on return to avoid a memory leak: a stored row may share an allocation with a
	// pointer to s, which would keep earlier states reachable.
	defer func() { *s = step{} }()

	if commit && s.Features() >= auditTrailLevel {
		txn.Track() // the audit trail describes the rows that changed
	}
	value, err := s.run(body)
	if err != nil {
		return Answer{Err: err, Index: index}
	}

	if commit {
		s.audit(body, value, f.trail)
		txn.Commit()
	}
	return Answer{Value: value, Index: index, Retry: s.retry}
}

// step holds the context for applying one entry.
type step struct {
	*state.Txn
	fleet fleet.ID
	index uint64
	stamp int64 // the entry's timestamp, never earlier than the previous entry's

	draft  bool // see FSM.Draft
	replay bool // Restore is replaying an appointment and has not loaded the feature level yet

	retry   bool                // see Answer.Retry
	by      *fleet.Operator     // the entry's signer; nil if the entry is unsigned or a retry
	object  string              // name of the object that the request created or changed
	request any                 // the parsed request, if the audit trail needs it
	records []fleet.AuditRecord // for the audit trail
}

// handler applies the entries of one kind.
type handler func(s *step, body entry.Body) (any, error)

var handlers = map[entry.Kind]handler{
	entry.KindGenesis:          typedHandler(applyGenesis),
	entry.KindTrust:            typedHandler(applyTrust),
	entry.KindCreateActivation: signedHandler(createActivation, answerActivation),
	entry.KindDeleteActivation: signedHandler(deleteActivation, answerActivationID),
	entry.KindEnrol:            typedHandler(applyEnrol),
	entry.KindAddTags:          signedHandler(addTags, answerNode),
	entry.KindRemoveTags:       signedHandler(removeTags, answerNode),
	entry.KindSendCommand:      signedHandler(sendCommand, answerCommand),
	entry.KindMint:             typedHandler(applyMint),
	entry.KindResults:          typedHandler(applyResults),
	entry.KindExpire:           typedHandler(applyExpire),
	entry.KindAddress:          typedHandler(applyAddress),
	entry.KindCancelCommand:    signedHandler(cancelCommand, answerCommand),
	entry.KindRemoveNode:       signedHandler(removeNode, answerRemoval),
	entry.KindLeave:            typedHandler(applyLeave),
	entry.KindRenameNode:       signedHandler(renameNode, answerNode),
	entry.KindCreateOperator:   signedHandler(createOperator, answerOperator),
	entry.KindDeleteOperator:   signedHandler(deleteOperator, answerOperatorName),
	entry.KindPutTarget:        signedHandler(putTarget, answerTarget),
	entry.KindDeleteTarget:     signedHandler(deleteTarget, answerTargetName),
	entry.KindGossipKey:        typedHandler(applyGossipKey),
	entry.KindRelease:          typedHandler(applyRelease),
	entry.KindRetire:           typedHandler(applyRetire),
	entry.KindFeatures:         typedHandler(applyFeatures),
	entry.KindMarks:            typedHandler(applyMarks),
	entry.KindScheduleBackup:   signedHandler(scheduleBackup, answerSchedule),
	entry.KindSeal:             typedHandler(applySeal),
	entry.KindAppointOperator:  signedHandler(appointOperator, answerOperator),
	entry.KindPutOperator:      signedHandler(putOperator, answerOperator),
	entry.KindDefine:           signedHandler(applyDefine, answerDefined),
	entry.KindSecretKey:        typedHandler(applySecretKey),
	entry.KindCreateLease:      signedHandler(createLease, answerLease),
	entry.KindRevokeLease:      signedHandler(revokeLease, answerLease),
	entry.KindSignal:           signedHandler(applySignal, answerExecutionID),
	entry.KindDerive:           typedHandler(applyDerive),
	entry.KindNotes:            typedHandler(applyNotes),
	entry.KindDelivered:        typedHandler(applyDelivered),
	entry.KindLogin:            typedHandler(applyLogin),
	entry.KindChange:           typedHandler(applyChangeFragment),
	entry.KindExpireParameter:  typedHandler(applyExpireParameter),
}

// typedHandler adapts a typed function to a handler.
func typedHandler[B entry.Body](apply func(*step, B) (any, error)) handler {
	return func(s *step, body entry.Body) (any, error) { return apply(s, body.(B)) }
}

// run validates an entry and passes it to its handler.
func (s *step) run(body entry.Body) (any, error) {
	if err := body.Check(); err != nil {
		return nil, err
	}

	initialized := s.Fleet().Genesis
	isGenesis := body.Kind() == entry.KindGenesis
	if initialized && isGenesis {
		return nil, fleet.Errorf(fleet.Conflict, "fleet %s is already initialized", s.fleet)
	}
	if !initialized && !isGenesis {
		return nil, fleet.Errorf(fleet.Invalid, "fleet %s is not initialized yet", s.fleet)
	}

	value, err := handlers[body.Kind()](s, body)
	if err != nil {
		return nil, err
	}
	s.SetStamp(s.stamp)
	return value, nil
}

// pruneLimit is the most expired rows that one entry prunes from a table. It exceeds what an
// entry can add, yet keeps Apply fast.
const pruneLimit = 1024

// setTime sets the step's time, and prunes expired nonces and leases. Time never runs
// backward: an earlier stamp is raised to the last one.
func (s *step) setTime(stamp int64) {
	s.stamp = max(stamp, s.LastStamp())
	s.PruneNonces(s.stamp, pruneLimit)
	s.pruneLeases()
}
