package state

// An execution is one run of a maintenance window or runbook, one rollout, or one request for access.
// It advances without an operator, so the voters sign a record of each new state. trust.json lists
// the voters, and the number k of signatures that a record needs.
//
// An execution acts with the permissions of its owner; see ExecutionOwner.

import (
	"iter"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// Execution is the stored row of an execution. A pending execution has no voter-signed record
// yet, and is derived from the operator's start request.
type Execution struct {
	fleet.Execution `msgpack:"-"`

	Key        string                  `msgpack:"k"` // the execution ID
	Created    uint64                  `msgpack:"c"` // log index
	Stamp      int64                   `msgpack:"s"` // time of the last change
	Record     []byte                  `msgpack:"r,omitempty"`
	Signatures []identity.KeySignature `msgpack:"g,omitempty"`
}

// SignedBy reports whether k voters of a trust.json signed the record.
func (e *Execution) SignedBy(t *identity.Trust) bool {
	// Count voters, not signatures, so that a repeated signature counts once.
	signers := 0
	for _, voter := range t.Voters {
		signed := slices.ContainsFunc(e.Signatures, func(s identity.KeySignature) bool {
			return s.Key == voter.Key.ID() && identity.Verify(voter.Key, identity.UseDerived, e.Record, s.Signature)
		})
		if signed {
			signers++
		}
	}
	return signers >= t.K
}

// Endorsed reports whether k current voters signed the record in the current epoch. A snapshot
// can also hold records signed under an earlier trust.json, which may have required only one
// signature. Those are kept only as history, and never cause work to be derived or delivered.
func (v View) Endorsed(e *Execution) bool {
	d, err := entry.ParseDerived(e.Record)
	return err == nil && d.Epoch == v.Trust().Epoch && e.SignedBy(v.Trust())
}

func sourceKey(typ, name string) string { return typ + "/" + name }

// Execution returns an execution, or nil.
func (v View) Execution(id string) *Execution { return first[Execution](v, "executions", "id", id) }

// ExecutionNotFound returns the error for an execution that does not exist, or is hidden.
func ExecutionNotFound(id string) error {
	return fleet.Errorf(fleet.NotFound, "run %.40q not found", id).
		WithHint("list them with: fleet window history, fleet runbook history or fleet approve")
}

// Executions returns all executions, by ID.
func (v View) Executions() []*Execution { return all[Execution](v, "executions", "id") }

// ExecutionsOf returns the executions of one window, or the rollouts of one operator, by ID.
func (v View) ExecutionsOf(typ, name string) []*Execution {
	return all[Execution](v, "executions", "source", sourceKey(typ, name))
}

// OpenExecutions returns the executions that have not ended, by ID.
func (v View) OpenExecutions() []*Execution { return all[Execution](v, "executions", "open") }

// Running reports whether an execution exists and has not ended.
func (v View) Running(id string) bool {
	e := v.Execution(id)
	return e != nil && e.Open()
}

// WatchExecutions returns a channel that is closed when any execution changes.
func (v View) WatchExecutions() <-chan struct{} { return v.watch("executions") }

// WatchDefinitions returns a channel that is closed when any definition changes.
func (v View) WatchDefinitions() <-chan struct{} { return v.watch("definitions") }

// PutExecution adds or replaces an execution.
func (t *Txn) PutExecution(e *Execution) { t.put("executions", e) }

// DeleteExecution removes an execution.
func (t *Txn) DeleteExecution(e *Execution) { t.remove("executions", e) }

// SignalObject names the stored request that started or stopped an execution.
func SignalObject(id, action string) string { return id + "/" + action }

// Signal returns the request that started or stopped an execution, or nil.
func (v View) Signal(id, action string) *Request {
	return v.Request(entry.KindSignal, SignalObject(id, action))
}

// StoppedBy returns who stopped an execution, or "".
func (v View) StoppedBy(id string) fleet.OperatorName {
	for _, action := range []string{fleet.SignalForceStop, fleet.SignalStop} {
		if v.Signal(id, action) == nil {
			continue
		}
		if p, err := v.proofOf(entry.KindSignal, SignalObject(id, action)); err == nil {
			return p.Operator
		}
	}
	return ""
}

// ForceStopped reports whether an execution was stopped without its onCancel and cleanup steps.
func (v View) ForceStopped(id string) bool { return v.Signal(id, fleet.SignalForceStop) != nil }

// StepStopped reports whether a request to stop an execution applies to one of its steps.
func (v View) StepStopped(id string, step *fleet.ExecutionStep) bool {
	if v.ForceStopped(id) {
		return true
	}
	return v.StoppedBy(id) != "" && !step.SurvivesStop()
}

// Lineage yields an execution and then its ancestors.
func (v View) Lineage(e *fleet.Execution) iter.Seq[*fleet.Execution] {
	return func(yield func(*fleet.Execution) bool) {
		at := e
		for yield(at) {
			parent := v.Execution(at.Parent())
			if parent == nil {
				return
			}
			at = &parent.Execution
		}
	}
}

// Window returns the newest version of a window, or nil.
func (v View) Window(name string) *fleet.DefinitionVersion { return v.Newest(fleet.WindowType, name) }

// Newest returns the newest version of a definition, or nil if that is a removal.
func (v View) Newest(typ, name string) *fleet.DefinitionVersion {
	if d := v.Definition(typ, name); d != nil && !d.Newest().Removed {
		return d.Newest()
	}
	return nil
}

// Paused reports whether a window or association is paused.
func (v View) Paused(typ, name string) bool {
	d := v.Definition(typ, name)
	return d != nil && d.Labelled(fleet.PausedLabel) != 0
}

// SourceOf returns the version of the definition that an execution runs, or nil if it is gone.
func (v View) SourceOf(e *fleet.Execution) *fleet.DefinitionVersion {
	d := v.Definition(e.Type, e.Name)
	if d == nil {
		return nil
	}

	// e.Source is the version's log index. It distinguishes a re-created definition whose version has
	// the same number.
	version := d.Version(e.Version)
	if version == nil || version.Index != e.Source || version.Removed {
		return nil
	}
	return version
}

// Rollouts holds the executions that determine the state of an association, which is a configuration
// that hosts enforce once it has been rolled out. Each can be nil.
type Rollouts struct {
	Open   *Execution
	Last   *Execution // the newest that started and finished, even if its version was removed
	Active *Execution // the newest that succeeded; hosts apply its revision
}

// Follows reports whether rollout e started after other, a rollout of the same association. It
// returns true if other is nil. Only signed fields are compared, so that a forged snapshot
// cannot reorder rollouts.
func (e *Execution) Follows(other *Execution) bool {
	if other == nil {
		return true
	}
	if e.Source != other.Source {
		return e.Source > other.Source // the log indexes of the versions that they roll out
	}
	return e.Due > other.Due
}

// Rollouts returns the open, last and active rollouts of an association.
func (v View) Rollouts(name string) (r Rollouts) {
	for _, e := range v.ExecutionsOf(fleet.AssociationType, name) {
		started := e.Revision != ""
		switch {
		case e.Open():
			r.Open = e
		case started && e.Follows(r.Last):
			r.Last = e
		}
		if e.Activated && e.Follows(r.Active) {
			r.Active = e
		}
	}

	// Hosts cannot apply a version that was removed.
	if r.Active != nil && v.SourceOf(&r.Active.Execution) == nil {
		r.Active = nil
	}
	return r
}

// NextID returns the ID of the rollout that voters start for a revision.
func (r Rollouts) NextID(id fleet.ID, name, revision string) string {
	previous := ""
	if r.Last != nil {
		previous = r.Last.ID
	}
	return fleet.RolloutID(id, name, revision, previous)
}

// ActiveOwner returns the owner of a definition's version, unless they are gone or expired.
func (v View) ActiveOwner(version *fleet.DefinitionVersion, stamp int64) (*fleet.Operator, error) {
	if o := v.Owner(OwnerName(version), version.Stamp); o != nil && !o.Over(stamp) {
		return o, nil
	}
	return nil, fleet.Errorf(fleet.Denied, "its owner %s was removed or has expired", OwnerName(version)).
		WithHint("put it again to become its owner")
}

// Starter returns the principal that started an execution, unless they are gone or expired.
func (v View) Starter(e *fleet.Execution, stamp int64) (*fleet.Operator, error) {
	if o, err := v.Signer(entry.KindSignal, SignalObject(e.ID, fleet.SignalStart)); err == nil && !o.Over(stamp) {
		return o, nil
	}
	return nil, fleet.Errorf(fleet.Denied, "%s, who started it, was revoked or has expired", e.StartedBy)
}

// CleanupGrace is how long a runbook keeps its starter's permissions after their expiry or logout,
// to finish its current step and clean up.
const CleanupGrace = time.Hour

// currentStarter is like Starter, except that an execution that has begun can continue under a later
// login of the same person, or during CleanupGrace.
func (v View) currentStarter(e *fleet.Execution, stamp int64) (*fleet.Operator, error) {
	if v.Features() >= entry.Level6 && e.Started != 0 {
		o, err := v.Sponsor(entry.KindSignal, SignalObject(e.ID, fleet.SignalStart), stamp)
		if err == nil && v.mayContinue(o, e, stamp) {
			return o, nil
		}
	}
	return v.Starter(e, stamp)
}

// mayContinue reports whether an execution can still use the permissions of its sponsor (the starter,
// or their later login) at stamp.
func (v View) mayContinue(sponsor *fleet.Operator, e *fleet.Execution, stamp int64) bool {
	if !sponsor.Over(stamp) {
		return true
	}

	// The sponsor has expired. A runbook gets time to clean up. A patch installation that has begun runs to
	// its end, as a command does.
	cleansUp := e.Run != nil && !sponsor.Over(stamp-int64(CleanupGrace))
	installs := v.Features() >= entry.Level9 && e.Type == fleet.RolloutType && len(e.Steps) > 0 && e.Steps[0].Installs
	if !cleansUp && !installs {
		return false
	}

	// Any role in use can forbid the grace period, including the one requested for this run.
	withRequestedRole := policy.Unlock(sponsor, e.Role)
	return !policy.KillsAtExpiry(withRequestedRole)
}

// ExecutionOwner returns the principal whose permissions limit an execution. It can have expired;
// see CleanupGrace.
func (v View) ExecutionOwner(e *fleet.Execution, stamp int64) (*fleet.Operator, error) {
	if e.Parent() != "" {
		return v.inheritedOwner(e, stamp)
	}
	if e.Personal() {
		return v.personalOwner(e, stamp)
	}

	version := v.SourceOf(e)
	if version == nil {
		return nil, fleet.Errorf(fleet.NotFound, "the %s was removed", DefinitionNoun(e.Type))
	}
	return v.ActiveOwner(version, stamp)
}

// inheritedOwner returns the owner of a child run, which is that of its parent.
func (v View) inheritedOwner(e *fleet.Execution, stamp int64) (*fleet.Operator, error) {
	if !v.Running(e.Parent()) {
		return nil, fleet.Errorf(fleet.Conflict, "run %s, which started it, has ended", e.Parent())
	}
	parent := &v.Execution(e.Parent()).Execution

	// A run that has started may finish even if its window or association is removed.
	startedByTask := parent.Type == fleet.WindowType || parent.Type == fleet.AssociationType
	if startedByTask && v.SourceOf(parent) == nil {
		if o := v.Owner(parent.Owner, parent.Started); o != nil && !o.Over(stamp) {
			return o, nil
		}
	}
	return v.ExecutionOwner(parent, stamp)
}

// personalOwner returns the starter of an execution, with the role that they requested for it, if any.
func (v View) personalOwner(e *fleet.Execution, stamp int64) (*fleet.Operator, error) {
	o, err := v.currentStarter(e, stamp)
	if err != nil {
		return nil, err
	}
	if e.Role == "" {
		return o, nil
	}

	// An approval covers the role only as it was at that point in the log.
	if e.Approved != nil && v.Role(e.Role).VersionAt(Present).Index > e.Approved.Index {
		return nil, fleet.Errorf(fleet.Denied, "role %s changed after the approval", e.Role)
	}
	return policy.Unlock(o, e.Role), nil
}

// SigningTrust is a trust.json version under which a record was signed. These are never
// deleted; only the root key can create one.
type SigningTrust struct{ *identity.Trust }

// trustKey returns an index key that sorts by epoch, and then by version.
func trustKey(epoch, version uint32) string { return indexKey(uint64(epoch)<<32 | uint64(version)) }

// SigningTrust returns the trust.json that a record names, or nil.
func (v View) SigningTrust(d *entry.Derived) *SigningTrust {
	return first[SigningTrust](v, "signingtrusts", "id", trustKey(d.Epoch, d.TrustVersion))
}

// SigningTrusts returns all stored trust.json versions, oldest first.
func (v View) SigningTrusts() []*SigningTrust { return all[SigningTrust](v, "signingtrusts", "id") }

// PutSigningTrust stores a trust.json version.
func (t *Txn) PutSigningTrust(trust *identity.Trust) { t.put("signingtrusts", &SigningTrust{trust}) }
