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
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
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

	annotations *annotationEdit // nil if they stay; a pointer keeps Change comparable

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
	if c.Change == Update && c.annotations != nil {
		text += "  destinations"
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
	Foreign int                 `json:"-"`                // number of those that pruning leaves because the caller's roles do not cover them; not in Extra
	spared  map[string][]string // names by type that are not pruned because the folder has nothing of that type

	Deferred []DeferredRemoval `json:"Deferred,omitempty"` // see DeferRemovals
	basis    fleet.ChangeBasis // what the plan assumes to stay unchanged until Commit

	// Skipped are the definitions that the plan would compare or prune if this release could
	// read them. Unreadable are the others of the folder's types, which the plan does not need.
	Skipped    []definition.Unreadable `json:"Skipped,omitempty"`
	Unreadable []definition.Unreadable `json:"-"`

	skippedWork []string       // the type and name of each skipped definition that can refer to others
	denied      []*folder.Item // skipped for lack of permissions

	UnpinnedSources []string `json:"-"` // notes about the associations that follow a Git branch or tag

	Failed       []fleet.Warning         `json:"-"` // about unchanged associations whose last rollout failed
	Associations []string                `json:"-"` // those in the folder
	States       []fleet.AssociationView `json:"-"` // of the stored associations, before Apply

	RoleFiles map[string]string `json:"-"` // the file of each role in the folder, by name
	Mistakes  []fleet.Warning   `json:"-"` // what is valid but unlikely to work, also in unchanged files; can have duplicates
	warnings  []fleet.Warning
	counts    map[string]int  // stored definitions by type
	pauses    map[string]bool // whether to pause a definition, by Item.Key

	annotations map[string]*annotationEdit // for each Change, by Item.Key

	pausedInFile []string             // the associations whose files ask for that
	linter       *associations.Linter // has the associations as they will be

	labels map[fleet.NodeID]map[string]string // what the folder gives each host
}

// PausedInFile reports whether the file of an association pauses it.
func (p *Plan) PausedInFile(association string) bool {
	return slices.Contains(p.pausedInFile, association)
}

// Warnings returns the plan's warnings. They include pinned versions, and definitions that are
// not pruned because the folder has none of their type, as happens when the last such file is
// deleted.
func (p *Plan) Warnings() []fleet.Warning {
	warnings := append(definitions.Warnings(p.Pinned), p.warnings...)
	for _, typ := range slices.Sorted(maps.Keys(p.spared)) {
		warnings = append(warnings, sparedWarning(typ, p.spared[typ]))
	}
	return warnings
}

// sparedWarning names the definitions that pruning leaves, because the folder has none of their type.
func sparedWarning(typ string, names []string) fleet.Warning {
	remain := definitions.Plural(typ) + " remain in the fleet"
	if definition.Of(typ).GrantsAccess {
		remain += " and still grant access"
	}

	listed := folder.Sample(names)
	if typ == fleet.GrantType { // each one may expose a secret
		listed = strings.Join(names, ", ")
	}
	return fleet.Warning{
		Message: fmt.Sprintf("%s, because a folder without any %s does not prune them: %s", remain, definitions.TypeName(typ), listed),
		Remedy:  removalAdvice(typ, names),
	}
}

// removalAdvice explains how to remove definitions by hand.
func removalAdvice(typ string, names []string) string {
	const maxListed = 10
	switch {
	case typ == fleet.SnapshotLabelType:
		return "to remove one: fleet snapshot label SNAPSHOT LABEL --remove"
	case typ == fleet.SnapshotDefaultType:
		return "to remove it: fleet snapshot default none"
	case typ == fleet.GrantType:
		return `to prune them all, keep a file with "kind: grants" and "grants: {}"; or run: fleet param grant rm ` + strings.Join(names, " ")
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
