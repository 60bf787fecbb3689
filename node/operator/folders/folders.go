// Package folders compares a folder of definitions with the fleet, applies it, and
// fills it by export or import.
//
// A definition is a versioned object in the fleet, such as a document, role or window. An item is
// its counterpart in a folder. Pruning removes the definitions that have no item, but only of the
// types that the folder "manages", which means that it has at least one item of that type.
//
// "Work" means the definitions that run commands, such as windows and associations. Their types are
// called "owned", because they run with the permissions of an owner. A definition is "unreadable" if
// it has fields that only a newer release knows.
package folders

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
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
func (c *Change) String() string {
	text := fmt.Sprintf("%s %-9s  %s", changeSigns[c.Change], definitions.TypeName(c.Type), c.Name)
	switch {
	case c.Type == folder.Labels:
		text += "  " + c.Labels.String()
	case c.From > 0 && c.To > 0:
		text += fmt.Sprintf("  version %d -> %d", c.From, c.To)
	case c.To > 0:
		text += fmt.Sprintf("  version %d", c.To)
	}
	if c.Pause {
		text += "  paused"
	}
	return text
}

// Read reads a folder and checks every definition in it.
func Read(dir string) ([]*folder.Item, error) {
	items, err := folder.Read(dir)
	problems := []error{err} // check the items that were read anyway, to report all problems at once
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
	Pinned  []definitions.Pin   `json:"Pinned,omitempty"` // versions that the label "default" keeps in use instead of the folder's
	Extra   int                 `json:"-"`                // number of unpruned definitions of the folder's types that exist only in the fleet
	spared  map[string][]string // names by type that are not pruned because the folder has nothing of that type

	Deferred []DeferredRemoval `json:"Deferred,omitempty"` // see DeferRemovals
	basis    fleet.ChangeBasis // what the plan assumes to stay unchanged until Commit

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
	pauses    map[string]bool // whether to pause a definition, by Item.Key

	pausedInFile []string             // the associations whose files ask for that
	linter       *associations.Linter // has the associations as they will be

	labels map[fleet.NodeID]map[string]string // what the folder gives each host
}

// PausedInFile reports whether the file of an association pauses it.
func (p *Plan) PausedInFile(association string) bool {
	return slices.Contains(p.pausedInFile, association)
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
func (p *Plan) planType(ctx context.Context, api *client.Client, t definition.Type, local *folderItems, prune Scope, contents bool) error {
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

	if managed {
		local.all = p.skipUnreadable(t, have, local.all, prune)
	}
	items, err := p.convertItems(ctx, api, t.Name, local, have)
	if err != nil {
		return err
	}
	local.byType[t.Name] = items

	p.counts[t.Name] = len(have.inUse)
	if err := p.planItems(items, have); err != nil {
		return err
	}
	p.planRemovals(t, have, prune, managed)

	// A window or other owned work that someone adds before the commit would escape pruning, and run
	// with this folder's values. The voters detect that from the count, which only a caller who may
	// read everything can supply.
	prunesAllWork := managed && isOwned(t.Name) && prune.coversAll()
	if prunesAllWork && !api.Limited() {
		p.basis.Totals = append(p.basis.Totals, fleet.DefinitionTotal{Type: t.Name, Count: len(have.inUse)})
	}
	return nil
}

// convertItems returns the items of one type as they would be stored. For some types, that is not
// the text of their files.
func (p *Plan) convertItems(ctx context.Context, api *client.Client, typ string, local *folderItems, have *stored) ([]*folder.Item, error) {
	items := itemsOfType(local.all, typ)
	switch {
	case typ == fleet.RoleType:
		return p.pinRoles(ctx, api, items, local.byType[folder.Document], have)
	case isConverted(typ):
		return p.planConversions(ctx, api, typ, local.all, have)
	}
	return items, nil
}

func itemsOfType(items []*folder.Item, typ string) []*folder.Item {
	return slices.DeleteFunc(slices.Clone(items), func(item *folder.Item) bool { return item.Type != typ })
}

// planItems plans to create or update the items of one type. It deletes them from have.newest,
// which leaves the definitions that exist only in the fleet.
func (p *Plan) planItems(items []*folder.Item, have *stored) error {
	for _, item := range items {
		v, exists := have.newest[item.Name]
		delete(have.newest, item.Name)

		// Adopt the details of the stored version that do not count as a difference. v is zero for a new item.
		item = keepOwner(item, &v)
		item = keepLineEnds(item, &v)
		p.Pinned = append(p.Pinned, have.pinOf(item)...)

		change := Change{Type: item.Type, Name: item.Name, Pause: p.pauses[item.Key()], Item: item}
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
			p.basis.Unchanged = append(p.basis.Unchanged, fleet.NewestVersion{Type: item.Type, Name: item.Name, Version: v.Version})
			continue
		}
		p.Changes = append(p.Changes, change)
	}
	return nil
}

// planRemovals handles the definitions that planItems left in have.newest. managed is whether
// the folder has any definition of their type.
func (p *Plan) planRemovals(t definition.Type, have *stored, prune Scope, managed bool) {
	for _, name := range slices.Sorted(maps.Keys(have.newest)) {
		v := have.newest[name]
		covered := prune.covers(name)
		switch {
		case definitions.IsSecret(v.Attributes), t.HasFiles:
		// Never pruned, because a folder cannot bring them back.
		case covered && managed:
			p.Changes = append(p.Changes, Change{Change: Remove, Type: t.Name, Name: name, From: v.Version, Have: &v})
		case covered:
			p.spared[t.Name] = append(p.spared[t.Name], name)
		case managed:
			p.Extra++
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

// Warnings returns the plan's warnings. They include pinned versions, and definitions that are
// not pruned because the folder has none of their type, as happens when the last such file is
// deleted.
func (p *Plan) Warnings() []fleet.Warning {
	warnings := append(definitions.Warnings(p.Pinned), p.warnings...)
	for _, typ := range slices.Sorted(maps.Keys(p.spared)) {
		names := p.spared[typ]
		noun := definitions.TypeName(typ)
		remain := definitions.Plural(typ) + " remain in the fleet"
		if definition.Of(typ).GrantsAccess {
			remain += " and still grant access"
		}

		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("%s, because a folder without any %s does not prune them: %s", remain, noun, folder.Sample(names)),
			Remedy:  removalAdvice(typ, names),
		})
	}
	return warnings
}

// removalAdvice explains how to remove definitions by hand.
func removalAdvice(typ string, names []string) string {
	const maxListed = 10
	switch {
	case typ == fleet.SnapshotLabelType:
		return "to remove one: fleet snapshot label SNAPSHOT LABEL --remove"
	case typ == fleet.SnapshotDefaultType:
		return "to remove it: fleet snapshot default none"
	case len(names) > maxListed:
		return fmt.Sprintf("list them with \"%[1]s ls\" and remove them with \"%[1]s rm NAME...\"", definitions.Command(typ))
	}
	return fmt.Sprintf("to remove them: %s rm %s", definitions.Command(typ), strings.Join(names, " "))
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

// coversAll reports whether pruning is on, and not limited to some paths.
func (s Scope) coversAll() bool { return s.on && len(s.paths) == 0 }

// covers reports whether a definition is in the scope. Only the names of parameters
// and grants start with a slash.
func (s Scope) covers(name string) bool {
	if !s.on {
		return false
	}
	return len(s.paths) == 0 || slices.ContainsFunc(s.paths, func(path string) bool { return fleet.Covers(path, name) })
}
