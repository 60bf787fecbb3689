package folders

// A folder has a file, or "item", for each maintenance window. This file converts between its text
// and the stored form, in which host names are resolved and documents are pinned to a version.
//
// For example, a file names the hosts web[1-3] and the document deploy, while the stored form has
// three node IDs and one version of deploy. An unchanged file can therefore need a new version.
//
// Windows and associations are called "owned", because they run with the permissions of an owner.
// They share this code: an association's "rollout" is a window with a single task.
//
// Most functions take a pair, d, which has both sides of one definition: d.item is its file, d.stored
// its version in the fleet (zero if it is new), and d.state its current owner and whether it is paused.

import (
	"bytes"
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/bashism"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// resolved is the file of a window or association, with its names resolved.
type resolved struct {
	owner       string
	paused      bool
	window      *fleet.Window // for an association, its rollout
	content     []byte        // the stored form
	attributes  map[string]string
	notes       []string // warnings from resolving the names
	badSchedule error    // reported only if a new version is stored

	destinations folder.Destinations
}

// resolveWindow converts the text of a window's file. old is the version that it would replace.
func resolveWindow(ctx context.Context, api *client.Client, store commandbuild.Store, text []byte, old *fleet.DefinitionView) (*resolved, error) {
	file, err := folder.ParseWindowFile(text)
	if err != nil {
		return nil, err
	}

	// The next two steps modify w.
	now := time.Now()
	w := &file.Window
	notes, err := windows.ResolveWith(ctx, api, store, w)
	if err != nil {
		return nil, err
	}
	if err := windows.CheckExclusions(ctx, api, w, old.Bytes()); err != nil {
		return nil, err
	}
	if err := windows.ApplyDefaults(ctx, api, w, old.Bytes()); err != nil {
		return nil, err
	}

	// The calendar is built only to validate the schedule.
	attributes := windows.Attributes(old, w, file.Owner, now)
	scheduledSince := window.Since(attributes, now.UnixNano())
	_, scheduleErr := window.CalendarOf(w, scheduledSince)

	content, err := window.Encode(w)
	return &resolved{
		owner:       file.Owner,
		paused:      file.Paused,
		window:      w,
		content:     content,
		attributes:  attributes,
		notes:       notes,
		badSchedule: scheduleErr,

		destinations: file.Destinations,
	}, err
}

// storedWindow returns a stored window, or the rollout of a stored association.
func storedWindow(typ string, content []byte) (*fleet.Window, error) {
	if typ == fleet.WindowType {
		return window.Parse(content)
	}
	a, err := association.Parse(content)
	if err != nil {
		return nil, err
	}
	return association.Rollout(a), nil
}

// checkBaselinesExist fails if a task of a window or association names a baseline that is not in store.
func checkBaselinesExist(store commandbuild.Store, typ string, tasks []fleet.WindowTask) error {
	for i := range tasks {
		t := &tasks[i]
		if t.Baseline == "" {
			continue
		}

		// Building the task's command looks up its baseline. Other failures are not this check's concern.
		_, err := commandbuild.Task(store, t, nil)
		if fleet.KindOf(err) != fleet.NotFound {
			continue
		}
		if typ == fleet.WindowType {
			return window.InField("task "+t.Name, err)
		}
		return err
	}
	return nil
}

// planOwned returns the item of a window or association as it would be stored after the
// planned changes. It adds the item's warnings to the plan, and whether to pause it.
func planOwned(ctx context.Context, r *Plan, d pair) (*folder.Item, error) {
	file, err := resolveOwned(ctx, d)
	if err != nil {
		return nil, err
	}
	r.warnings = append(r.warnings, bashism.Warnings(d.title(), file.window.Tasks)...)
	r.planPause(d, file.paused)
	if err := r.planDestinations(d, file.destinations); err != nil {
		return nil, err
	}

	keepsOwner := file.owner == "" || file.owner == string(d.state.Owner)
	if bytes.Equal(file.content, d.stored.Bytes()) && keepsOwner {
		r.warnIfCannotRun(d)
		return asStored(d.item, d.stored), nil
	}

	// The file becomes a new version.
	if file.badSchedule != nil {
		return nil, file.badSchedule
	}
	converted := *d.item
	converted.Content, converted.Attributes = file.content, file.attributes
	owner := definitions.SettleOwner(d.api, converted.Attributes)
	if err := definitions.Check(d.item.Type, d.item.Name, converted.Content, converted.Attributes); err != nil {
		return nil, err
	}

	r.warnOfNewVersion(d, file, owner)
	return &converted, nil
}

// title names the definition in messages, as in "window nightly".
func (p pair) title() string { return definitions.TypeName(p.item.Type) + " " + p.item.Name }

// resolveOwned resolves the file of a window or association as if the planned changes were made.
func resolveOwned(ctx context.Context, d pair) (*resolved, error) {
	store := newPlannedStore(ctx, d.api, *d.planned)
	resolve := resolveWindow
	if d.item.Type == fleet.AssociationType {
		resolve = resolveAssociation
	}

	file, err := resolve(ctx, d.api, store, d.item.Content, d.stored)
	if err != nil {
		return nil, err
	}
	if err := checkBaselinesExist(store, d.item.Type, file.window.Tasks); err != nil {
		return nil, err
	}
	return file, nil
}

// planPause plans to pause a definition if its file asks for that. A file never resumes one.
func (p *Plan) planPause(d pair, pausedInFile bool) {
	p.pauses[d.item.Key()] = pausedInFile && !d.state.Paused
	if pausedInFile && d.item.Type == fleet.AssociationType {
		p.pausedInFile = append(p.pausedInFile, d.item.Name)
	}

	if d.state.Paused && !pausedInFile {
		remedy := "to resume it: " + definitions.Command(d.item.Type) + " resume " + d.item.Name
		p.warnf(remedy, "%s is paused, and apply does not resume it", d.title())
	}
}

// warnIfCannotRun reports the problem of an unchanged definition, unless a planned change might fix it.
func (p *Plan) warnIfCannotRun(d pair) {
	if d.state.Problem != "" && len(*d.planned) == 0 {
		remedy := "for details: " + definitions.Command(d.item.Type) + " show " + d.item.Name
		p.mistakef(remedy, "%s cannot run: %s", d.title(), d.state.Problem)
	}
}

// warnOfNewVersion reports the effects of a new version that its file does not show.
func (p *Plan) warnOfNewVersion(d pair, file *resolved, newOwner fleet.OperatorName) {
	for _, note := range file.notes {
		p.warnf("", "%s: %s", d.title(), note)
	}
	if file.owner == "" && d.state.Owner != "" && d.state.Owner != newOwner {
		p.warnf("to keep one owner, name a service account as Owner in "+d.item.File,
			"%s: with this change it runs as %s instead of %s", d.title(), newOwner, d.state.Owner)
	}

	// A new definition has no stored content, which fails to parse.
	if was, err := storedWindow(d.item.Type, d.stored.Bytes()); err == nil {
		p.warnOfOutsideChanges(d.title(), was, file.window, d.items)
	}
}

// exportWindow returns the file content for a stored window. An existing file that is equivalent
// is kept as it is.
func exportWindow(ctx context.Context, _ *Edit, d pair) ([]byte, error) {
	w, err := window.Parse(d.stored.Bytes())
	if err != nil {
		return nil, err
	}
	file := folder.WindowFile{Owner: d.stored.Attributes[fleet.OwnerAttribute], Paused: d.state.Paused, Window: *w}
	if d.item == nil {
		return file.Format(), nil
	}

	existing, err := folder.ParseWindowFile(d.item.Content)
	if err != nil {
		return file.Format(), nil //nolint:nilerr // an invalid file is replaced
	}

	// Two differences do not count. A service account that stored the window owns it without an owner
	// attribute, but the file may still name it. The file may also have the optional Name.
	if existing.Owner == string(d.state.Owner) {
		file.Owner = existing.Owner
	}
	if existing.Destinations != nil {
		file.Destinations = storedDestinations(d.stored)
	}
	existing.Name = ""
	if bytes.Equal(existing.Format(), file.Format()) {
		return d.item.Content, nil
	}

	// Resolve the file and compare again: it may name a saved target that was stored as labels.
	_, err = windows.Resolve(ctx, d.api, &existing.Window)
	if err == nil && bytes.Equal(existing.Format(), file.Format()) {
		return d.item.Content, nil
	}
	return file.Format(), nil
}
