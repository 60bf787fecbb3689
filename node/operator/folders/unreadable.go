package folders

// This file keeps apply, diff and export away from what a newer release stored.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// invalidItem is the error for a definition in a folder that fails validation.
type invalidItem struct{ error }

func (ii invalidItem) Unwrap() error { return ii.error }

// MayBeNewer reports whether an error from Read could come from files that a newer release
// exported. Only the fleet can tell those from mistakes; see ReadAgainst.
func MayBeNewer(err error) bool {
	return errors.As(err, new(invalidItem)) || errors.As(err, new(*folder.UnknownKindError))
}

// ReadAgainst is Read for a folder that a newer release may have exported. It accepts an invalid
// definition if the stored one is unreadable too, because Compare skips that. It also returns
// the files that it ignored, because only the fleet knows their kind.
func ReadAgainst(ctx context.Context, api *client.Client, dir string) ([]*folder.Item, []definition.Unreadable, error) {
	unsupported, err := api.UnsupportedDefinitions(ctx)
	if err != nil {
		return nil, nil, err
	}

	f, err := folder.ReadExcept(dir, kindsOf(unsupported))
	if err != nil {
		return nil, nil, err
	}

	for _, item := range f.Items {
		invalid := check(item)
		if invalid == nil {
			continue
		}

		_, err := definitions.Find(ctx, api, item.Type, item.Name+":"+fleet.SelectNewest)
		if !fleet.NewerObject.In(err) {
			return nil, nil, invalid
		}
	}

	var ignored []definition.Unreadable
	for _, file := range f.Ignored {
		ignored = append(ignored, definition.Unreadable{Noun: "file", Name: f.Path(file), Reason: unsupportedReason})
	}
	return f.Items, ignored, nil
}

const unsupportedReason = "this release does not support its type"

// kindsOf returns the values of "kind:" in the files of definitions.
func kindsOf(all []fleet.UnsupportedDefinition) (kinds []string) {
	for _, d := range all {
		if d.Kind != "" && !slices.Contains(kinds, d.Kind) {
			kinds = append(kinds, d.Kind)
		}
	}
	return kinds
}

// setAsideUnreadable moves the versions that this release cannot read from s.newest to
// s.unreadable, so that nothing converts, replaces or prunes them.
func (s *stored) setAsideUnreadable(typ string) {
	s.unreadable = map[string]definition.Unreadable{}
	for name, v := range s.newest {
		if u := definition.Inspect(typ, &v); u != nil {
			s.unreadable[name] = *u
			delete(s.newest, name)
		}
	}
}

// skipUnreadable records the unreadable definitions of a type, and returns the folder's items
// without them.
func (p *Plan) skipUnreadable(t definition.Type, have *stored, items []*folder.Item, prune Scope) []*folder.Item {
	for _, name := range slices.Sorted(maps.Keys(have.unreadable)) {
		inFolder := find(items, t.Name, name) != nil
		wouldPrune := prune.covers(name) && !t.HasFiles
		if inFolder || wouldPrune {
			p.skip(t.Name, have.unreadable[name])
		} else {
			p.Unreadable = append(p.Unreadable, have.unreadable[name])
		}
	}

	return slices.DeleteFunc(slices.Clone(items), func(item *folder.Item) bool {
		_, unreadable := have.unreadable[item.Name]
		return unreadable && item.Type == t.Name
	})
}

// skipDependent leaves an item as it is in the fleet, because it refers to an unreadable
// definition. cause is the error of its conversion.
func (p *Plan) skipDependent(item *folder.Item, have *stored, cause error) {
	delete(have.newest, item.Name) // or it would be pruned
	p.skip(item.Type, definition.Unreadable{Noun: definitions.TypeName(item.Type), Name: item.Name, Reason: cause.Error()})
}

// skip records that the plan leaves a definition as it is in the fleet.
func (p *Plan) skip(typ string, u definition.Unreadable) {
	p.Skipped = append(p.Skipped, u)

	usesOthers := isOwned(typ) || typ == folder.Document
	if usesOthers {
		p.skippedWork = append(p.skippedWork, u.Noun+" "+u.Name)
	}
}

// inputTypes are the types that documents and standing work refer to. Roles and grants are not
// among them, because taking access away must not wait for an upgrade.
var inputTypes = []string{folder.Document, folder.Parameter, folder.Baseline, fleet.RunbookType, fleet.SnapshotLabelType}

// keepInputsOfSkippedWork drops the removals that could break a skipped definition. Its stored
// version stays in effect, and can need what the folder no longer has.
func (p *Plan) keepInputsOfSkippedWork() {
	if len(p.skippedWork) == 0 {
		return
	}

	changes := []Change{}
	var kept []string
	for _, change := range p.Changes {
		if change.Change == Remove && slices.Contains(inputTypes, change.Type) {
			kept = append(kept, definitions.TypeName(change.Type)+" "+change.Name)
		} else {
			changes = append(changes, change)
		}
	}
	p.Changes = changes

	if len(kept) > 0 {
		p.warnings = append(p.warnings, fleet.Warning{
			Message: fmt.Sprintf("not pruning %s, which the skipped %s may use", folder.Sample(kept), folder.Sample(p.skippedWork)),
			Remedy:  "upgrade fleet on this machine, and apply again",
		})
	}
}

// skipUnreadable records the unreadable definitions of a type, and adds their keys to kept.
func (e *Edit) skipUnreadable(typ string, have *stored, kept map[string]bool) {
	for _, name := range slices.Sorted(maps.Keys(have.unreadable)) {
		item := folder.Item{Type: typ, Name: name}
		kept[item.Key()] = true
		e.Skipped = append(e.Skipped, have.unreadable[name])
	}
}

// unreadableFile returns the folder's version of an item and its problem, if this release cannot
// read it. Nothing shows whether the cause is a newer field or a mistake.
func (e *Edit) unreadableFile(item *folder.Item) (*folder.Item, error) {
	// folder.Open rejects unknown keys in a file of parameters. An invalid value may be replaced.
	if item.Type == folder.Parameter {
		return nil, nil
	}

	old := find(e.Folder.Items, item.Type, item.Name)
	if old == nil {
		return nil, nil
	}
	return old, check(old)
}

// skipUnreadableFile reports whether an export must leave an item's file as it is, and records that.
func (e *Edit) skipUnreadableFile(item *folder.Item) bool {
	old, problem := e.unreadableFile(item)
	if problem == nil {
		return false
	}

	reason := problem.Error() + " (if that is a mistake, correct or delete the file)"
	e.Skipped = append(e.Skipped, definition.Unreadable{Noun: "file", Name: e.Folder.Path(old.File), Reason: reason})
	return true
}

// checkReplacedFiles fails if an import would replace a file that this release cannot read.
func (e *Edit) checkReplacedFiles() error {
	for _, item := range e.Items {
		if old, problem := e.unreadableFile(item); problem != nil {
			return fleet.Errorf(fleet.Invalid, "not replacing %s, which this release cannot read: %v", e.Folder.Path(old.File), problem).
				WithHint("if a newer release wrote the file, upgrade fleet on this machine; otherwise correct or delete the file").
				Because(fleet.NewerObject)
		}
	}
	return nil
}
