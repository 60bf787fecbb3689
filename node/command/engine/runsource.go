package engine

// This file loads a run's runbook and starts the run.

import (
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// parsed caches runbooks by digest, because every pass over the open runs needs them.
var parsed struct {
	sync.Mutex
	books map[fleet.Digest]*runbook.Runbook
}

const maxParsed = runbook.MaxRunbooks + 200

// Runbook returns the content of a stored version.
func Runbook(v state.View, version *fleet.DefinitionVersion) (*runbook.Runbook, error) {
	parsed.Lock()
	defer parsed.Unlock()
	if book := parsed.books[version.Content]; book != nil {
		return book, nil
	}

	book, err := runbook.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return nil, err
	}
	if len(parsed.books) == 0 || len(parsed.books) >= maxParsed {
		parsed.books = map[fleet.Digest]*runbook.Runbook{}
	}
	parsed.books[version.Content] = book
	return book, nil
}

// InputOf parses the runbook input in a start signal.
func InputOf(req *entry.SignalV1) (*fleet.RunbookInput, error) {
	in := new(fleet.RunbookInput)
	if err := wire.StrictJSON([]byte(req.Content), in); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid input of the runbook: %v", err)
	}
	return in, nil
}

// loadRunbook reads the steps of a run.
func (r *run) loadRunbook() (err error) {
	r.source = r.SourceOf(&r.e)
	if r.source == nil {
		return fleet.Errorf(fleet.NotFound, "version %d of runbook %s was removed", r.e.Version, r.e.Name)
	}
	r.book, err = Runbook(r.View, r.source)
	if err != nil {
		return err
	}
	if !r.e.Run.Spreads {
		return nil
	}

	// A rate-controlled run follows a generated runbook, which starts the stored one for each target.
	in, err := InputOf(r.startSignal())
	if err != nil {
		return err
	}
	r.book, err = runbook.RateControlled(fmt.Sprintf("%s:%d", r.e.Name, r.e.Version), in)
	return err
}

// prepareRun fills in a run that an operator asked for.
func (r *run) prepareRun(req *entry.SignalV1, by *fleet.Operator) error {
	version := r.Definition(req.Type, req.Name).Version(req.Version) // MayStart found it
	in, err := InputOf(req)
	if err != nil {
		return err
	}

	r.use(version)
	r.e.Run = &fleet.Run{
		Requester: by.Person(),
		Delegated: raftfsm.Delegates(r.View, req.Name, req.Version),
		Spreads:   in.RateControlled(),
	}
	if !r.e.Run.Delegated {
		r.e.Owner = by.Name
	}

	if r.e.Run.Spreads {
		return r.setInputs(nil)
	}
	if in.TargetParameterName != "" || in.MaxConcurrency != "" || in.MaxErrors != "" {
		return fleet.Errorf(fleet.Invalid, "TargetParameterName, MaxConcurrency and MaxErrors require targets")
	}
	return r.setInputs(runbook.Given(in.Parameters, fleet.FromPerson))
}

// setInputs loads a new run, and checks its parameters.
func (r *run) setInputs(given map[string]runbook.Value) error {
	r.load()
	if r.broken != nil {
		return r.broken
	}

	// Defaults use the time of the request, so that they do not change while approvers read them.
	values, err := r.book.Inputs(given, func(name string) (runbook.Value, error) { return r.lookUp(name, r.e.Due) })
	if err != nil {
		return err
	}
	return r.set(values)
}

// beginRun starts a run whose inputs are set, or fails it if problem is not nil.
func (r *run) beginRun(problem error) {
	if problem != nil {
		r.decline(fleet.ExecutionFailed, explain(problem))
		return
	}
	r.e.Status = fleet.ExecutionInProgress
	r.e.Started = r.in.Time
	r.e.StartBy = r.in.Time + int64(runbook.MaxWait)
	r.goTo(r.book.Steps[0])
}

// allowedVersion resolves a reference of a run, or of an execution that was approved.
func (r *run) allowedVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	// A document's editor must not gain the permissions of a runbook's owner.
	executable := typ == entry.DocumentType || typ == fleet.RunbookType
	delegated := r.book != nil && r.e.Run.Delegated
	pinned := executable && delegated && !r.book.FollowDocuments

	var pin fleet.DocumentPin
	var hasPin bool
	if pinned {
		pin, hasPin = r.pinOf(typ, name, selector)
	}
	resolved := selector
	if hasPin {
		resolved = fmt.Sprint(pin.Version)
	}
	v, err := r.FindVersion(typ, name, resolved)
	if err != nil {
		return nil, err
	}

	// A reference without a pin must still resolve as it did when the runbook was stored.
	changed := false
	if hasPin {
		changed = !isPinned(typ, v, pin, r.source)
	} else if pinned {
		changed = r.changedAfter(typ, name, resolved, v, r.source.Index)
	}
	if changed {
		return nil, fleet.Errorf(fleet.Conflict, "%s %s changed after runbook %s was stored", state.DefinitionNoun(typ), name, r.e.Name).
			WithHint("put the runbook again, with --force")
	}

	if r.e.Approved != nil && !r.approvalCovers(typ, name, selector, resolved, v) {
		return nil, errFinal{fleet.Errorf(fleet.Conflict, "%s %s changed after the approval", state.DefinitionNoun(typ), name)}
	}
	return v, nil
}

// approvalCovers reports whether the approvers saw version v for a reference. If they saw no version,
// v must predate the approval. selector is as written in the reference, and resolved has its pin applied.
func (r *run) approvalCovers(typ, name, selector, resolved string, v *fleet.DefinitionVersion) bool {
	sawOther := false
	for _, use := range r.e.Approved.Uses {
		if use.Type != typ || use.Name != name || use.Selector != selector {
			continue
		}
		if use.Version == v.N && use.Stamp == v.Stamp {
			return true
		}
		sawOther = true
	}
	return !sawOther && !r.changedAfter(typ, name, resolved, v, r.e.Approved.Index)
}

// pinOf returns the pin that was stored with the run's runbook for a reference.
func (r *run) pinOf(typ, name, selector string) (fleet.DocumentPin, bool) {
	var pins runbook.Pins
	_ = json.Unmarshal([]byte(r.source.Attributes[runbook.PinnedAttribute]), &pins) // without pins, nothing may change

	reference := typ + "/" + name
	if selector != "" {
		reference += ":" + selector
	}
	pin, found := pins[reference]
	return pin, found
}

// isPinned reports whether v is the version pinned by the definition by, which is nil if not
// yet stored. The digest does not cover a runbook's own pins and host, so its version number
// must not have been reused.
func isPinned(typ string, v *fleet.DefinitionVersion, pin fleet.DocumentPin, by *fleet.DefinitionVersion) bool {
	if v.Content.String() != pin.SHA256 {
		return false
	}
	if typ != fleet.RunbookType || by == nil {
		return true
	}
	return v.Stamp < by.Stamp+int64(entry.KeptRemoval)
}

// changedAfter reports whether a reference started resolving to v after the given log index.
func (r *run) changedAfter(typ, name, selector string, v *fleet.DefinitionVersion, index uint64) bool {
	if selector == "" || selector == fleet.SelectDefault {
		selector = fleet.DefaultLabel
	}
	d := r.Definition(typ, name)
	if selector == fleet.DefaultLabel && d.Unpinned > index {
		return true
	}

	// find falls back to the other spelling of a removed name.
	if typ == definition.Parameter && r.Features() >= entry.GuardLevel {
		other := r.Definition(typ, definition.OtherSpelling(name))
		if other != nil && other.Newest().Removed && other.Newest().Index > index {
			return true
		}
	}

	labelMoved := slices.ContainsFunc(d.Labels, func(l fleet.DefinitionLabel) bool { return l.Label == selector && l.Index > index })
	return v.Index > index || labelMoved
}

// RunbookProblem reports why a run with the permissions of a version's owner would fail.
func RunbookProblem(v state.View, name string, version *fleet.DefinitionVersion, stamp int64) error {
	book, err := Runbook(v, version)
	if err != nil {
		return err
	}
	owner, err := v.ActiveOwner(version, stamp)
	if err != nil {
		return err
	}

	r := &run{View: v, book: book, source: version, owner: owner}
	r.e = fleet.Execution{Name: name, Run: &fleet.Run{Delegated: true}}

	for _, ref := range book.References() {
		if _, err := r.reference(ref); err != nil {
			return err
		}
	}
	return nil
}

// OwnedRunbooks yields the default versions that can run with their owner's permissions, by name.
func OwnedRunbooks(v state.View) iter.Seq2[string, *fleet.DefinitionVersion] {
	return func(yield func(string, *fleet.DefinitionVersion) bool) {
		for _, d := range v.Definitions(fleet.RunbookType, "", "", 0) {
			version := d.Select("")
			if version == nil {
				continue
			}
			book, err := Runbook(v, version)
			triggered := err == nil && len(book.Triggers) > 0
			if !triggered && !raftfsm.Delegates(v, d.Name, version.N) {
				continue
			}
			if !yield(d.Name, version) {
				return
			}
		}
	}
}
