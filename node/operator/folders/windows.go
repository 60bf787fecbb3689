package folders

// A window's item holds the text of its file. This file converts between that and the stored
// form, in which host names are resolved and documents are pinned.
//
// For example, a file names the hosts web[1-3] and the document deploy, while the stored form has
// three node IDs and one version of deploy. An unchanged file can therefore need a new version.
//
// Windows and associations are called "owned", because they run with the permissions of an owner.
// They share this code: an association's "rollout" is a window with a single task.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/bashism"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// planConversions returns the folder's items of one type as they would be stored, and adds their
// warnings and pauses to the plan. Definitions that the caller may not change are skipped if they
// cannot be compared. It deletes those that must not be pruned from have.newest.
func (r *Plan) planConversions(ctx context.Context, api *client.Client, typ string, items []*folder.Item,
	have *stored) (converted []*folder.Item, _ error) {
	ofType := itemsOfType(items, typ)
	if len(ofType) == 0 && len(have.newest) == 0 {
		return nil, nil
	}

	mayDefine, err := loadDefinePermission(ctx, api, typ)
	if err != nil {
		return nil, err
	}
	var states map[string]definitions.Status
	if len(ofType) > 0 {
		if states, err = statusesOf(ctx, api, typ); err != nil {
			return nil, err
		}
	}

	if typ == fleet.RunbookType {
		ofType = childrenFirst(ofType)
	}

	// convertRunbook adds provisional changes to this copy. planItems later adds the final ones to r.
	planned := slices.Clone(r.Changes)

	var skipped []string
	var problems []error
	for _, item := range ofType {
		old, visible := have.newest[item.Name]
		d := pair{api: api, item: item, stored: &old, state: states[item.Name], planned: &planned, items: items}
		result, err := forms[typ].convert(ctx, r, d)

		// A caller with limited roles cannot tell what is missing from what they may not read.
		hidden := api.Limited() && (!visible || err != nil)
		denied := fleet.KindOf(err) == fleet.Denied
		switch {
		case !mayDefine(item.Name) && (hidden || denied):
			skipped = append(skipped, item.Name)
		case fleet.NewerObject.In(err):
			r.skipDependent(item, have, err)
		case err != nil:
			problems = append(problems, fmt.Errorf("%s: %w", item.File, err))
		default:
			converted = append(converted, result)
		}
	}

	have.keepFromPruning(typ, converted, mayDefine)
	if len(skipped) > 0 {
		r.warnf("to apply them, use an operator with "+permissionFor(typ),
			"skipped %s that you cannot read, or that refer to what you cannot read: %s", definitions.Plural(typ), folder.Sample(skipped))
	}
	return converted, errors.Join(problems...)
}

func (r *Plan) warnf(remedy, format string, args ...any) {
	r.warnings = append(r.warnings, fleet.Warning{Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// mistakef is warnf for a warning that --strict makes an error.
func (r *Plan) mistakef(remedy, format string, args ...any) {
	r.Mistakes = append(r.Mistakes, fleet.Warning{Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// asStored returns a copy of an item with the content and attributes of a stored version.
func asStored(item *folder.Item, v *fleet.DefinitionView) *folder.Item {
	same := *item
	same.Content, same.Attributes = v.Bytes(), v.Attributes
	return &same
}

// resolved is the file of a window or association, with its names resolved.
type resolved struct {
	owner       string
	paused      bool
	window      *fleet.Window // for an association, its rollout
	content     []byte
	attributes  map[string]string
	notes       []string
	badSchedule error // reported only if a new version is stored
}

func resolveWindow(ctx context.Context, api *client.Client, store commandbuild.Store, text []byte, old *fleet.DefinitionView) (*resolved, error) {
	f, err := folder.ParseWindowFile(text)
	if err != nil {
		return nil, err
	}

	now := time.Now()
	x := &resolved{owner: f.Owner, paused: f.Paused, window: &f.Window}
	x.notes, err = windows.ResolveWith(ctx, api, store, x.window)
	if err != nil {
		return nil, err
	}
	if err := windows.ChooseShells(ctx, api, x.window, old.Bytes()); err != nil {
		return nil, err
	}

	x.attributes = windows.Attributes(old, x.window, f.Owner, now)
	_, x.badSchedule = window.CalendarOf(x.window, window.Since(x.attributes, now.UnixNano()))
	x.content, err = window.Encode(x.window)
	return x, err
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
		_, err := commandbuild.Task(store, t, nil)
		if fleet.KindOf(err) != fleet.NotFound {
			continue
		}
		if typ == fleet.WindowType {
			return window.In("task "+t.Name, err)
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
func (d pair) title() string { return definitions.TypeName(d.item.Type) + " " + d.item.Name }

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
func (r *Plan) planPause(d pair, pausedInFile bool) {
	r.pauses[d.item.Key()] = pausedInFile && !d.state.Paused
	if pausedInFile && d.item.Type == fleet.AssociationType {
		r.pausedInFile = append(r.pausedInFile, d.item.Name)
	}

	if d.state.Paused && !pausedInFile {
		remedy := "to resume it: " + definitions.Command(d.item.Type) + " resume " + d.item.Name
		r.warnf(remedy, "%s is paused, and apply does not resume it", d.title())
	}
}

// warnIfCannotRun reports the problem of an unchanged definition, unless a planned change might fix it.
func (r *Plan) warnIfCannotRun(d pair) {
	if d.state.Problem != "" && len(*d.planned) == 0 {
		remedy := "for details: " + definitions.Command(d.item.Type) + " show " + d.item.Name
		r.mistakef(remedy, "%s cannot run: %s", d.title(), d.state.Problem)
	}
}

// warnOfNewVersion reports the effects of a new version that its file does not show.
func (r *Plan) warnOfNewVersion(d pair, file *resolved, newOwner fleet.OperatorName) {
	for _, note := range file.notes {
		r.warnf("", "%s: %s", d.title(), note)
	}
	if file.owner == "" && d.state.Owner != "" && d.state.Owner != newOwner {
		r.warnf("to keep one owner, name a service account as Owner in "+d.item.File,
			"%s: with this change it runs as %s instead of %s", d.title(), newOwner, d.state.Owner)
	}

	// A new definition has no stored content, which fails to parse.
	if was, err := storedWindow(d.item.Type, d.stored.Bytes()); err == nil {
		r.warnOfOutsideChanges(d.title(), was, file.window, d.items)
	}
}

// Kinds of names that a window resolves.
const (
	documentName = "document"
	runbookName  = "runbook"
	hostNames    = "hosts"
)

// A resolvedName is a name in a window, with its kind.
type resolvedName struct{ kind, name string }

// resolutions maps each name in a window to the values that it resolves to.
func resolutions(w *fleet.Window) map[resolvedName][]string {
	all := map[resolvedName][]string{}
	add := func(kind, name string, values ...string) {
		if name == "" {
			return
		}
		key := resolvedName{kind, name}
		merged := slices.Concat(all[key], values)
		slices.Sort(merged)
		all[key] = slices.Compact(merged)
	}

	targets := slices.Clone(w.Targets)
	for _, t := range w.Tasks {
		targets = append(targets, t.Targets...)
		for _, hosts := range window.OtherHosts(&t) {
			targets = append(targets, *hosts)
		}
		kind := documentName
		if t.Runbook != "" {
			kind = runbookName
		}
		for reference, pin := range t.Pinned {
			add(kind, reference, fmt.Sprintf("version %d, SHA256 %.12s", pin.Version, pin.SHA256))
		}
	}

	text := func(id fleet.NodeID) string { return string(id) }
	for _, t := range targets {
		add(hostNames, strings.Join(t.Nodes, ","), operator.Map(t.InstanceIds, text)...)
		add(hostNames, strings.Join(t.Exclude, ","), operator.Map(t.ExcludeIds, text)...)
	}
	return all
}

func compareKeys(a, b resolvedName) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
}

// warnOfOutsideChanges warns if a window's names resolve differently because of changes
// outside the folder, which were not reviewed with it.
func (r *Plan) warnOfOutsideChanges(what string, was, w *fleet.Window, items []*folder.Item) {
	before, after := resolutions(was), resolutions(w)
	for _, key := range slices.SortedFunc(maps.Keys(after), compareKeys) {
		if before[key] == nil || slices.Equal(before[key], after[key]) {
			continue
		}

		name, _ := fleet.CutSelector(key.name)
		outsideDocument := key.kind == documentName && find(items, folder.Document, name) == nil
		outsideRunbook := key.kind == runbookName && find(items, fleet.RunbookType, name) == nil
		switch {
		case key.kind == hostNames:
			r.warnf("review them with: fleet node ls", "%s: %s now resolves to different hosts", what, key.name)
		case outsideDocument, outsideRunbook:
			r.warnf("review it with: fleet "+key.kind+" diff "+name,
				"%s: this change runs another version of %s, which is not in the folder", what, name)
		}
	}
}

// windowText returns the stored form of a window as a file, followed by comments that show
// what its names resolve to.
func windowText(content []byte) ([]byte, error) {
	w, err := window.Parse(content)
	if err != nil {
		return nil, err
	}
	return withResolutions(folder.WriteWindow("", w), w), nil
}

func withResolutions(text []byte, w *fleet.Window) []byte {
	all := resolutions(w)
	for _, key := range slices.SortedFunc(maps.Keys(all), compareKeys) {
		for _, value := range all[key] {
			text = fmt.Appendf(text, "# %s %s: %s\n", key.kind, key.name, value)
		}
	}
	return text
}

// putOwned stores windows or associations and records their new versions. Each is paused by the request
// that stores it, so it cannot start in between. Pausing alone creates no version.
func putOwned(ctx context.Context, api *client.Client, typ string, changes []Change) error {
	batch, err := versionRequests(ctx, api, typ, changes)
	if err != nil {
		return err
	}
	_, err = api.Define(ctx, typ, batch)
	return err
}

// versionRequests returns the requests for creations and updates, and records their new versions.
// Each request fails if its definition has changed since the comparison.
func versionRequests(ctx context.Context, api *client.Client, typ string, changes []Change) ([]client.Change, error) {
	names := operator.Map(changes, func(c Change) string { return c.Name })
	const withContents = false
	newest, err := definitions.Newest(ctx, api, typ, withContents, names...)
	if err != nil {
		return nil, err
	}

	var batch []client.Change
	for i := range changes {
		change := &changes[i]
		request := client.Change{DefineItem: fleet.DefineItem{Name: change.Name, Expect: change.From}}
		if v := newest[change.Name]; change.Change == Create && v.Removed {
			request.Expect = v.Version // version numbers continue after a removal
		}

		// A change that only pauses sends no content and leaves change.To at zero, so the label goes
		// on the existing version.
		if change.Have == nil || !definitions.Matches(change.Have, change.Item.Content, change.Item.Attributes) {
			request.Content, request.Attributes = change.Item.Content, change.Item.Attributes
			change.To = request.Expect + 1
		}
		if change.Pause {
			request.Labels = []fleet.LabelMove{{Label: fleet.PausedLabel, To: cmp.Or(change.To, change.From)}}
		}
		batch = append(batch, request)
	}
	return batch, nil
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
