// Package folders compares a folder of definitions with the fleet, applies it, and
// fills it by export or import.
//
// A definition is a versioned object in the fleet, such as a document, role or window. An item is
// its counterpart in a folder. Pruning removes the definitions that have no item, but only of the
// types that the folder "manages", which means that it has at least one item of that type.
package folders

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// Change is one difference between a folder and the fleet.
type Change struct {
	Change string `json:"Change"` // create, update or remove
	Type   string `json:"Type"`
	Name   string `json:"Name"`
	From   uint32 `json:"From,omitempty"` // the version that the fleet has
	To     uint32 `json:"To,omitempty"`   // the version that Apply created

	Pause bool `json:"Pause,omitempty"` // the change pauses a window or association

	Labels *LabelChange `json:"Labels,omitempty"` // for the type folder.Labels, which has neither Item nor Have

	Item *folder.Item          `json:"-"` // nil for a removal
	Have *fleet.DefinitionView `json:"-"` // nil for a creation
}

// The values of Change.Change.
const (
	Create = "create"
	Update = "update"
	Remove = "remove"
)

var changeSigns = map[string]string{Create: "+", Update: "~", Remove: "-"}

// String describes the change in one line.
func (f *Change) String() string {
	text := fmt.Sprintf("%s %-9s  %s", changeSigns[f.Change], definitions.TypeName(f.Type), f.Name)
	switch {
	case f.Type == folder.Labels:
		text += "  " + f.Labels.String()
	case f.From > 0 && f.To > 0:
		text += fmt.Sprintf("  version %d -> %d", f.From, f.To)
	case f.To > 0:
		text += fmt.Sprintf("  version %d", f.To)
	}
	if f.Pause {
		text += "  paused"
	}
	return text
}

// Read reads a folder and checks every definition in it.
func Read(dir string) ([]*folder.Item, error) {
	items, err := folder.Read(dir)
	problems := []error{err}
	for _, item := range items {
		if err := check(item); err != nil {
			problems = append(problems, fmt.Errorf("%s: %s: %w", filepath.Join(dir, item.File), item.Name, invalidItem{err}))
		}
	}
	if err := errors.Join(problems...); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if len(items) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s has no documents, parameters, rules, baselines, roles, runbooks, windows, freezes, associations or notifications", dir)
	}
	return items, nil
}

// Plan is how a folder differs from the fleet.
type Plan struct {
	Changes []Change            `json:"Changes"`
	Pinned  []definitions.Pin   `json:"Pinned,omitempty"`
	Extra   int                 `json:"-"` // number of unpruned definitions of the folder's types that exist only in the fleet
	spared  map[string][]string // names by type that are not pruned because the folder has nothing of that type

	Deferred []DeferredRemoval `json:"Deferred,omitempty"` // see DeferRemovals
	basis    fleet.ChangeBasis // see Commit

	// Skipped are the definitions that the plan would compare or prune if this release could
	// read them. Unreadable are the others of the folder's types, which the plan does not need.
	Skipped    []definition.Unreadable `json:"Skipped,omitempty"`
	Unreadable []definition.Unreadable `json:"-"`

	skippedWork []string // the type and name of each skipped definition that can refer to others

	Failed       []fleet.Warning         `json:"-"` // about unchanged associations whose last rollout failed
	Associations []string                `json:"-"` // those in the folder
	States       []fleet.AssociationView `json:"-"` // of the stored associations, before Apply

	RoleFiles map[string]string `json:"-"` // the file of each role in the folder, by name
	Mistakes  []fleet.Warning   `json:"-"` // what is valid but unlikely to work, also in unchanged files; can have duplicates
	warnings  []fleet.Warning
	counts    map[string]int  // stored definitions by type
	pauses    map[string]bool // by Item.Key

	pausedInFile []string             // the associations whose files ask for that
	linter       *associations.Linter // has the associations as they will be

	labels map[fleet.NodeID]map[string]string // what the folder gives each host
}

// PausedInFile reports whether the file of an association pauses it.
func (r *Plan) PausedInFile(association string) bool {
	return slices.Contains(r.pausedInFile, association)
}

// Compare plans the changes that make the fleet match the items of dir. With contents,
// Change.Have includes the content of a parameter too. The plan leaves unreadable definitions
// as they are, so the caller must report Plan.Skipped.
func Compare(ctx context.Context, api *client.Client, dir string, items []*folder.Item, prune Scope, contents bool) (*Plan, error) {
	local := &folderItems{all: items, byType: map[string][]*folder.Item{}}
	for _, item := range items {
		local.byType[item.Type] = append(local.byType[item.Type], item)
	}

	// The types are in dependency order, so whatever an item refers to is planned before it.
	r := &Plan{Changes: []Change{}, spared: map[string][]string{}, pauses: map[string]bool{}, counts: map[string]int{}}
	for _, t := range definition.InFolders() {
		if err := r.planType(ctx, api, t, local, prune, contents); err != nil {
			return nil, err
		}
	}

	if err := r.checkBaselines(dir, local.byType[folder.Baseline]); err != nil {
		return nil, err
	}
	if err := r.planLabels(ctx, api, dir, local.all, prune); err != nil {
		return nil, err
	}

	r.keepInputsOfSkippedWork()
	slices.SortStableFunc(r.Changes, compareChanges)
	r.lint(ctx, api, dir, local.all, local.byType)
	return r, r.checkPrunedChildren(local.byType[fleet.RunbookType])
}

// folderItems holds the items that Compare works on.
type folderItems struct {
	all    []*folder.Item            // as they are in their files
	byType map[string][]*folder.Item // as they would be stored, once their type is planned
}

// planType plans the changes for one type. It also updates local: it drops the items whose stored
// version this release cannot read, and converts the others in local.byType.
func (r *Plan) planType(ctx context.Context, api *client.Client, t definition.Type, local *folderItems, prune Scope, contents bool) error {
	managed := len(local.byType[t.Name]) > 0
	if !managed && !prune.on {
		return nil
	}

	// The content shows whether a definition has fields of a newer release, which make it
	// unreadable. A parameter's content is only a value, so it is fetched only on request.
	needsContents := contents || t.Name != definition.Parameter
	have, err := loadStored(ctx, api, t.Name, needsContents && managed)
	switch {
	case isUnsupportedType(t.Name, err) && !managed:
		return nil
	case isUnsupportedType(t.Name, err):
		return fleet.Errorf(fleet.Unavailable, "the voters do not support %s yet", definitions.Plural(t.Name)).
			WithHint("upgrade them: fleet upgrade --help")
	case err != nil:
		return err
	}

	var items []*folder.Item
	if managed {
		local.all = r.skipUnreadable(t, have, local.all, prune)
		items = itemsOfType(local.all, t.Name)
	}

	// Some types are not stored as the text of their files, so convert those before comparing.
	switch {
	case t.Name == fleet.RoleType:
		items, err = r.pinRoles(ctx, api, items, local.byType[folder.Document], have)
	case isConverted(t.Name):
		items, err = r.planConversions(ctx, api, t.Name, local.all, have)
	}
	if err != nil {
		return err
	}
	local.byType[t.Name] = items

	r.counts[t.Name] = len(have.inUse)
	if err := r.planItems(items, have); err != nil {
		return err
	}
	r.planRemovals(t, have, prune, managed)

	// A window or other owned work that someone adds before the commit would escape pruning, and run
	// with this folder's values. The voters detect that from the count, which only a caller who may
	// read everything can supply.
	prunesAllWork := managed && isOwned(t.Name) && prune.on && len(prune.paths) == 0
	if prunesAllWork && !api.Limited() {
		r.basis.Totals = append(r.basis.Totals, fleet.DefinitionTotal{Type: t.Name, Count: len(have.inUse)})
	}
	return nil
}

func itemsOfType(items []*folder.Item, typ string) []*folder.Item {
	return slices.DeleteFunc(slices.Clone(items), func(item *folder.Item) bool { return item.Type != typ })
}

// planItems plans to create or update the items of one type. It deletes them from have.newest,
// which leaves the definitions that exist only in the fleet.
func (r *Plan) planItems(items []*folder.Item, have *stored) error {
	for _, item := range items {
		v, exists := have.newest[item.Name]
		delete(have.newest, item.Name)

		item = keepLineEnds(keepOwner(item, &v), &v)
		r.Pinned = append(r.Pinned, have.pinOf(item)...)

		change := Change{Type: item.Type, Name: item.Name, Pause: r.pauses[item.Key()], Item: item}
		switch {
		case !exists:
			change.Change = Create
		case definitions.IsSecret(v.Attributes):
			return fleet.Errorf(fleet.Conflict, "%s is a secret in the fleet, but the folder has a plaintext value for it", v.Name).
				WithHint("remove it from the folder, and set it with: fleet param put %s --secret", v.Name)
		case change.Pause || !definitions.Matches(&v, item.Content, item.Attributes):
			change.Change = Update
			change.From = v.Version
			change.Have = &v
		default:
			r.basis.Unchanged = append(r.basis.Unchanged, fleet.NewestVersion{Type: item.Type, Name: item.Name, Version: v.Version})
			continue
		}
		r.Changes = append(r.Changes, change)
	}
	return nil
}

// planRemovals handles the definitions that planItems left in have.newest. managed is whether
// the folder has any definition of their type.
func (r *Plan) planRemovals(t definition.Type, have *stored, prune Scope, managed bool) {
	for _, name := range slices.Sorted(maps.Keys(have.newest)) {
		v := have.newest[name]
		covered := prune.covers(name)
		switch {
		case definitions.IsSecret(v.Attributes), t.HasFiles:
		// Never pruned, because a folder cannot bring them back.
		case covered && managed:
			r.Changes = append(r.Changes, Change{Change: Remove, Type: t.Name, Name: name, From: v.Version, Have: &v})
		case covered:
			r.spared[t.Name] = append(r.spared[t.Name], name)
		case managed:
			r.Extra++
		}
	}
}

// keepOwner returns a grant with the stored version's owner, unless it names its own. It returns
// items of other types unchanged.
func keepOwner(item *folder.Item, have *fleet.DefinitionView) *folder.Item {
	owner := have.Attributes[fleet.OwnerAttribute]
	if item.Type != fleet.GrantType || owner == "" || len(item.Attributes) > 0 {
		return item
	}
	owned := *item
	owned.Attributes = map[string]string{fleet.OwnerAttribute: owner}
	return &owned
}

// keepLineEnds returns a document or runbook with the stored content, if that differs only in its line
// ends or byte-order mark. Reading a folder normalizes those, but the SSM API stores them.
func keepLineEnds(item *folder.Item, have *fleet.DefinitionView) *folder.Item {
	if item.Type != folder.Document && item.Type != fleet.RunbookType {
		return item
	}
	if text, err := savedtext.Decode(have.Bytes()); err != nil || !bytes.Equal(text, item.Content) {
		return item
	}
	kept := *item
	kept.Content = have.Bytes()
	return &kept
}

// compareChanges orders changes so that what others refer to comes first: parameters before
// documents, documents before roles and runbooks, and freezes before the windows that they hold back.
// Removals come last, starting with associations and windows.
func compareChanges(a, b Change) int {
	bothRunbooks := a.Type == fleet.RunbookType && b.Type == fleet.RunbookType
	if bothRunbooks && a.Change != Remove && b.Change != Remove {
		return 0 // child runbooks already come first
	}
	return cmp.Or(cmp.Compare(stageOf(a), stageOf(b)), cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
}

// The stages of removals follow those of all definition types.
const (
	stageRemoveWork   = math.MaxInt - 1 // such as windows and associations
	stageRemoveInputs = math.MaxInt     // what those can refer to, including runbooks
)

func stageOf(c Change) int {
	switch {
	case c.Change != Remove:
		return definition.Of(c.Type).Stage
	case isOwned(c.Type) && c.Type != fleet.RunbookType:
		return stageRemoveWork
	}
	return stageRemoveInputs
}

// Apply makes the changes in several requests, and records the new versions in them. A failure
// does not undo the earlier requests; see Commit.
func (r *Plan) Apply(ctx context.Context, api *client.Client) error {
	for rest := r.Changes; len(rest) > 0; {
		batch := firstBatch(rest)
		rest = rest[len(batch):]

		var err error
		switch typ := batch[0].Type; {
		case typ == folder.Labels:
			err = sendLabels(ctx, api, batch)
		case batch[0].Change == Remove:
			_, err = api.Define(ctx, typ, removalRequests(batch))
		case isOwned(typ):
			err = putOwned(ctx, api, typ, batch)
		default:
			err = putBatch(ctx, api, typ, batch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// firstBatch returns the leading changes that one request can take. They have the same type, and
// are either all new versions or all removals.
func firstBatch(changes []Change) []Change {
	typ := changes[0].Type
	remove := changes[0].Change == Remove
	for i, c := range changes {
		if c.Type != typ || (c.Change == Remove) != remove {
			return changes[:i]
		}
	}
	return changes
}

func removalRequests(changes []Change) (removals []client.Change) {
	for _, c := range changes {
		removals = append(removals, client.Change{DefineItem: fleet.DefineItem{Name: c.Name, Expect: c.From, Remove: true}})
	}
	return removals
}

// putBatch stores new versions, and records their numbers in changes.
func putBatch(ctx context.Context, api *client.Client, typ string, changes []Change) error {
	var versions []client.Change
	for _, c := range changes {
		versions = append(versions, definitions.NewVersion(c.Name, c.Item.Content, c.Item.Attributes))
	}
	done, err := definitions.Put(ctx, api, typ, versions, nil)
	if err != nil {
		return err
	}

	for i := range done {
		changes[i].To = done[i].Version
	}
	return nil
}

// Rehearsal returns a function for client.Client.Review, which leaves the plan as it is.
func (r *Plan) Rehearsal(api *client.Client) func(context.Context) error {
	return func(ctx context.Context) error {
		trial := Plan{Changes: slices.Clone(r.Changes)}
		return trial.Apply(ctx, api)
	}
}

// Warnings returns the plan's warnings. They include pinned versions, and definitions that are
// not pruned because the folder has none of their type, as happens when the last such file is
// deleted.
func (r *Plan) Warnings() []fleet.Warning {
	const maxNamesInRemedy = 10

	warnings := append(definitions.Warnings(r.Pinned), r.warnings...)
	for _, typ := range slices.Sorted(maps.Keys(r.spared)) {
		names := r.spared[typ]
		noun := definitions.TypeName(typ)
		remain := definitions.Plural(typ) + " remain in the fleet"
		if definition.Of(typ).GrantsAccess {
			remain += " and still grant access"
		}

		remedy := fmt.Sprintf("to remove them: %s rm %s", definitions.Command(typ), strings.Join(names, " "))
		switch {
		case typ == fleet.SnapshotLabelType:
			remedy = "to remove one: fleet snapshot label SNAPSHOT LABEL --remove"
		case typ == fleet.SnapshotDefaultType:
			remedy = "to remove it: fleet snapshot default none"
		case len(names) > maxNamesInRemedy:
			remedy = fmt.Sprintf("list them with \"%[1]s ls\" and remove them with \"%[1]s rm NAME...\"", definitions.Command(typ))
		}
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("%s, because a folder without any %s does not prune them: %s", remain, noun, folder.Sample(names)),
			Remedy:  remedy,
		})
	}
	return warnings
}

// Scope limits what may be pruned. The zero value allows nothing.
type Scope struct {
	on    bool
	paths []string // without a trailing slash; none means everything
}

// NewScope allows pruning at or below the paths or, with all and no paths, everywhere.
func NewScope(all bool, paths []string) (Scope, error) {
	p := Scope{on: all || len(paths) > 0}
	for _, path := range paths {
		if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "*, ") {
			return p, operator.Usagef("--prune-path %q is not a parameter path", path).
				WithHint("for example --prune-path /app --prune-path /db")
		}
		p.paths = append(p.paths, strings.TrimRight(path, "/"))
	}
	return p, nil
}

// covers reports whether a definition is in the scope. Only the names of parameters
// and grants start with a slash.
func (p Scope) covers(name string) bool {
	if !p.on {
		return false
	}
	return len(p.paths) == 0 || slices.ContainsFunc(p.paths, func(path string) bool { return fleet.Covers(path, name) })
}

// stored holds the fleet's definitions of one type, by name.
type stored struct {
	newest     map[string]fleet.DefinitionView
	inUse      map[string]fleet.DefinitionView  // the newest version, unless the label "default" pins another
	unreadable map[string]definition.Unreadable // these are not in newest
}

func loadStored(ctx context.Context, api *client.Client, typ string, contents bool) (*stored, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	s := &stored{inUse: map[string]fleet.DefinitionView{}}
	for _, v := range all.Definitions {
		s.inUse[v.Name] = v
	}

	s.newest, err = definitions.Newest(ctx, api, typ, contents, definitions.Names(all.Definitions)...)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(s.newest, func(_ string, v fleet.DefinitionView) bool { return v.Removed })
	s.setAsideUnreadable(typ)
	return s, nil
}

// keepFromPruning hides the definitions that the caller may not change from planRemovals. Those in
// compared stay, because planItems needs their stored versions.
func (s *stored) keepFromPruning(typ string, compared []*folder.Item, mayDefine func(name string) bool) {
	maps.DeleteFunc(s.newest, func(name string, _ fleet.DefinitionView) bool {
		return !mayDefine(name) && find(compared, typ, name) == nil
	})
}

// pinOf returns the pin that overrides an item, if there is one.
func (s *stored) pinOf(item *folder.Item) []definitions.Pin {
	v := s.inUse[item.Name]
	pinned := slices.Contains(v.Labels, fleet.DefaultLabel)
	if pinned && !definitions.Matches(&v, item.Content, item.Attributes) {
		return []definitions.Pin{{Type: item.Type, Name: item.Name, Version: v.Version}}
	}
	return nil
}
