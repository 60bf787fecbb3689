package engine

// This file loads a run's runbook and starts the run. It also decides which versions of other
// definitions (documents, runbooks and parameters) the run may use; see allowedVersion.
//
// r.e is the record of the run, r.source is the stored version of its runbook, and r.book has the
// parsed steps. An operator requests a run with a signed request, the start signal. If that names
// targets, the run is rate-controlled (Run.Spreads): it only starts a child run for each target.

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

	// Create the cache on first use, and discard all of it when it is full.
	if len(parsed.books) == 0 || len(parsed.books) >= maxParsed {
		parsed.books = map[fleet.Digest]*runbook.Runbook{}
	}
	parsed.books[version.Content] = book
	return book, nil
}

// ParseRunbookInput parses the runbook input in a start signal.
func ParseRunbookInput(req *entry.SignalV1) (*fleet.RunbookInput, error) {
	in := new(fleet.RunbookInput)
	if err := wire.StrictJSON([]byte(req.Content), in); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid input of the runbook: %v", err)
	}
	return in, nil
}

// loadRunbook reads the owner and the steps of a run, and stores any error in r.broken.
func (r *runbookRun) loadRunbook() {
	r.loadOwner()
	if err := r.readBook(); err != nil {
		r.broken = err
	}
}

func (r *runbookRun) readBook() (err error) {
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
	in, err := ParseRunbookInput(r.startSignal())
	if err != nil {
		return err
	}
	r.book, err = runbook.RateControlled(fmt.Sprintf("%s:%d", r.e.Name, r.e.Version), in)
	return err
}

// prepareRun fills in a run that an operator asked for.
func (r *runbookRun) prepareRun(req *entry.SignalV1, by *fleet.Operator) error {
	version := r.Definition(req.Type, req.Name).Version(req.Version) // MayStart found it
	in, err := ParseRunbookInput(req)
	if err != nil {
		return err
	}

	r.bindVersion(version)
	r.e.Run = &fleet.Run{
		Requester: by.Person(),
		Delegated: raftfsm.Delegates(r.View, req.Name, req.Version),
		Spreads:   in.RateControlled(),
	}
	if !r.e.Run.Delegated {
		r.e.Owner = by.Name
	}

	if r.e.Run.Spreads {
		return r.setInputs(nil) // the parameters are for the child runs
	}
	if in.TargetParameterName != "" || in.MaxConcurrency != "" || in.MaxErrors != "" {
		return fleet.Errorf(fleet.Invalid, "TargetParameterName, MaxConcurrency and MaxErrors require targets")
	}
	return r.setInputs(runbook.Given(in.Parameters, fleet.FromPerson))
}

// setInputs loads a new run, and checks its parameters.
func (r *runbookRun) setInputs(given map[string]runbook.Value) error {
	r.loadRunbook()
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
func (r *runbookRun) beginRun(problem error) {
	if problem != nil {
		r.setFinalStatus(fleet.ExecutionFailed, errorWithHint(problem))
		return
	}
	r.e.Status = fleet.ExecutionInProgress
	r.e.Started = r.in.Time
	r.e.StartBy = r.in.Time + int64(runbook.MaxWait)
	r.goTo(r.book.Steps[0])
}

// allowedVersion resolves a reference to a definition, such as "deploy" or "deploy:3", in a
// runbook's run or an approved execution. selector is the part after the colon.
//
// A delegated run has the permissions of the runbook's owner. Someone who can edit a document or
// runbook that it uses must not gain them, so the run is restricted to the versions that were
// recorded (pinned) when the runbook was stored. An approval restricts versions in the same way.
func (r *run) allowedVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	resolve := r.resolve
	if resolve == nil {
		resolve = r.unpinnedVersion
	}
	v, resolved, err := resolve(typ, name, selector)
	if err != nil {
		return nil, err
	}

	if r.e.Approved != nil && !r.approvalCovers(typ, name, selector, resolved, v) {
		return nil, errFinal{fleet.Errorf(fleet.Conflict, "%s %s changed after the approval", state.DefinitionNoun(typ), name)}
	}
	return v, nil
}

func (r *run) unpinnedVersion(typ, name, selector string) (*fleet.DefinitionVersion, string, error) {
	v, err := r.FindVersion(typ, name, selector)
	return v, selector, err
}

// resolveVersion is the resolver of a runbook. With its owner's permissions, it runs only what they pinned.
func (r *runbookRun) resolveVersion(typ, name, selector string) (*fleet.DefinitionVersion, string, error) {
	executable := typ == entry.DocumentType || typ == fleet.RunbookType
	delegated := r.book != nil && r.e.Run.Delegated
	if executable && delegated && !r.book.FollowDocuments {
		return r.pinnedVersion(typ, name, selector)
	}
	return r.unpinnedVersion(typ, name, selector)
}

// pinnedVersion resolves a reference, and fails if the result has changed since the runbook was
// stored. resolved is the pinned version number, or selector if the reference has no pin.
func (r *runbookRun) pinnedVersion(typ, name, selector string) (v *fleet.DefinitionVersion, resolved string, err error) {
	resolved = selector
	pin, hasPin := r.pinOf(typ, name, selector)
	if hasPin {
		resolved = fmt.Sprint(pin.Version)
	}
	v, err = r.FindVersion(typ, name, resolved)
	if err != nil {
		return nil, "", err
	}

	var changed bool
	if hasPin {
		changed = !isPinned(typ, v, pin, r.source)
	} else {
		changed = r.changedAfter(typ, name, selector, v, r.source.Index)
	}
	if changed {
		return nil, "", fleet.Errorf(fleet.Conflict, "%s %s changed after runbook %s was stored", state.DefinitionNoun(typ), name, r.e.Name).
			WithHint("put the runbook again, with --force")
	}
	return v, resolved, nil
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
func (r *runbookRun) pinOf(typ, name, selector string) (fleet.DocumentPin, bool) {
	var pins runbook.Pins
	// If the pins are missing or invalid, pinnedVersion rejects whatever changed after the runbook was stored.
	_ = json.Unmarshal([]byte(r.source.Attributes[runbook.PinnedAttribute]), &pins)

	reference := typ + "/" + name
	if selector != "" {
		reference += ":" + selector
	}
	pin, found := pins[reference]
	return pin, found
}

// isPinned reports whether v is the version that pin refers to. holder is the definition that has
// the pin, or nil if that is not stored yet.
func isPinned(typ string, v *fleet.DefinitionVersion, pin fleet.DocumentPin, holder *fleet.DefinitionVersion) bool {
	if v.Content.String() != pin.SHA256 {
		return false
	}
	if typ != fleet.RunbookType || holder == nil {
		return true
	}

	// Equal content is not enough for a runbook, because its digest does not cover its own pins and
	// default host. It could have been removed, and stored again with others under the same version
	// number. A number can be reused only once entry.KeptRemoval has passed since the removal, so a
	// version that was stored before that much time had passed since the pin must be the original.
	return v.Stamp < holder.Stamp+int64(entry.KeptRemoval)
}

// changedAfter reports whether a reference started resolving to v after the given log index.
func (r *run) changedAfter(typ, name, selector string, v *fleet.DefinitionVersion, index uint64) bool {
	if selector == "" || selector == fleet.SelectDefault {
		selector = fleet.DefaultLabel
	}

	// Removing the default label changes the default version, but leaves no label to check below.
	// d.Unpinned is the log index of that removal.
	d := r.Definition(typ, name)
	if selector == fleet.DefaultLabel && d.Unpinned > index {
		return true
	}

	// "/name" and "name" are two spellings of a parameter. findReadableDefinition falls back from one
	// to the other, so removing the other one may have redirected the reference to v.
	if typ == definition.Parameter {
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

	r := newRunbookRun(&run{View: v, owner: owner}).withBook(book, version)
	r.e = fleet.Execution{Name: name, Run: &fleet.Run{Delegated: true}}

	for _, ref := range book.References() {
		if _, err := r.resolveReference(ref); err != nil {
			return err
		}
	}
	return nil
}

// OwnedRunbooks yields the default versions that can run with their owner's permissions, by name.
func OwnedRunbooks(v state.View) iter.Seq2[string, *fleet.DefinitionVersion] {
	return func(yield func(string, *fleet.DefinitionVersion) bool) {
		for _, d := range v.DefinitionsOfType(fleet.RunbookType) {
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
