package cli

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// This file compares a folder with the fleet, for apply, diff and export.

// folderChange is one difference between a folder and the fleet.
type folderChange struct {
	Change string `json:"Change"` // create, update or remove
	Type   string `json:"Type"`
	Name   string `json:"Name"`
	From   uint32 `json:"From,omitempty"` // the version that the fleet has
	To     uint32 `json:"To,omitempty"`   // the version that was made

	item *folder.Item
	have *fleet.DefinitionView
}

const (
	created = "create"
	updated = "update"
	removed = "remove"
)

var changeSigns = map[string]string{created: "+", updated: "~", removed: "-"}

func (f *folderChange) line() string {
	text := fmt.Sprintf("%s %-9s  %s", changeSigns[f.Change], typeNoun(f.Type), f.Name)
	switch {
	case f.From > 0 && f.To > 0:
		text += fmt.Sprintf("  version %d -> %d", f.From, f.To)
	case f.To > 0:
		text += fmt.Sprintf("  version %d", f.To)
	}
	return text
}

// typeNoun is the word for a type of definitions: "parameter", "rule".
func typeNoun(typ string) string { return strings.TrimPrefix(strings.ToLower(typ), "compliance") }

// typeCommand is the command that manages a type of definitions: "fleet param".
func typeCommand(typ string) string {
	if n := nounOf(func(n *noun) bool { return n.typ == typ }); n != nil {
		return "fleet " + n.name
	}
	return "fleet " + parameters.name + " " + grantVerb
}

// readFolder reads a folder and checks what it says, all of it.
func readFolder(dir string) ([]*folder.Item, error) {
	items, err := folder.Read(dir)
	problems := []error{err}
	for _, item := range items {
		if err := checkItem(item); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", filepath.Join(dir, item.File), err))
		}
	}
	if err := errors.Join(problems...); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if len(items) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s has no documents, parameters, rules or baselines", dir)
	}
	return items, nil
}

// checkItem says why the fleet cannot have a definition.
func checkItem(item *folder.Item) error {
	typ, err := definition.ByName(item.Type)
	if err == nil {
		err = typ.Check(item.Name, item.Content, item.Attributes)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", item.Name, err)
	}
	return nil
}

// stored is what the fleet has of one type of definitions, by name.
type stored struct {
	newest map[string]*fleet.DefinitionView
	pinned map[string]*fleet.DefinitionView // the version with the label "default"
}

func storedOf(c *cli.Context, api *client.Client, typ string, contents bool) (*stored, error) {
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	s := &stored{newest: map[string]*fleet.DefinitionView{}, pinned: map[string]*fleet.DefinitionView{}}
	if len(all.Definitions) == 0 {
		return s, nil
	}
	names := make([]string, 0, len(all.Definitions))
	for i := range all.Definitions {
		v := &all.Definitions[i]
		names = append(names, v.Name+":"+fleet.SelectNewest)
		if slices.Contains(v.Labels, fleet.DefaultLabel) {
			s.pinned[v.Name] = v
		}
	}
	found, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: typ, Names: names, Contents: contents})
	if err != nil {
		return nil, err
	}
	for i := range found.Definitions {
		if v := &found.Definitions[i]; !v.Removed {
			s.newest[v.Name] = v
		}
	}
	return s, nil
}

func sameDefinition(v *fleet.DefinitionView, item *folder.Item) bool {
	return v.SHA256 == fleet.Sum(item.Content).String() && maps.Equal(v.Attributes, item.Attributes)
}

// pin is a definition whose "default" label keeps another version in use than the
// one that was written or exported.
type pin struct {
	Type    string `json:"Type"`
	Name    string `json:"Name"`
	Version uint32 `json:"Version"` // the one in use
}

// pinOf returns the pin that overrides an item, if there is one.
func (s *stored) pinOf(item *folder.Item) []pin {
	if v := s.pinned[item.Name]; v != nil && !sameDefinition(v, item) {
		return []pin{{item.Type, item.Name, v.Version}}
	}
	return nil
}

func (e *env) warnOfPins(pins []pin) {
	for _, p := range pins {
		e.warningLines([]fleet.Warning{{
			Message: fmt.Sprintf(`%s %s is pinned to version %d by the label "default": newer versions are not used`, typeNoun(p.Type), p.Name, p.Version),
			Remedy:  fmt.Sprintf("to use the newest version: %s label %s default --remove", typeCommand(p.Type), p.Name),
		}})
	}
}

// warnOfPinnedPuts warns of each result of a put that a pin keeps out of use.
func (e *env) warnOfPinnedPuts(c *cli.Context, api *client.Client, typ string, done []putResult) {
	var names []string
	for _, d := range done {
		if d.Version > 1 {
			names = append(names, d.Name)
		}
	}
	if len(names) == 0 {
		return
	}
	inUse, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: typ, Names: names})
	if err != nil { // the put has succeeded
		e.warningLines([]fleet.Warning{{Message: fmt.Sprintf("cannot check which version is in use: %v", err), Remedy: typeCommand(typ) + " versions NAME"}})
		return
	}
	for i := range inUse.Definitions {
		if v := &inUse.Definitions[i]; v.Version < v.Newest {
			e.warnOfPins([]pin{{typ, v.Name, v.Version}})
		}
	}
}

// comparison is how a folder differs from the fleet.
type comparison struct {
	changes []folderChange
	pins    []pin
	extra   int                 // definitions of the folder's types that only the fleet has, and that stay
	spared  map[string][]string // by type: what pruning keeps because the folder has nothing of that type
}

func compareFolder(c *cli.Context, api *client.Client, items []*folder.Item, prune pruning, contents bool) (*comparison, error) {
	byType := map[string][]*folder.Item{}
	for _, item := range items {
		byType[item.Type] = append(byType[item.Type], item)
	}
	r := &comparison{spared: map[string][]string{}}
	for _, t := range definition.Types {
		managed := len(byType[t.Name]) > 0
		if !managed && !prune.on {
			continue
		}
		have, err := storedOf(c, api, t.Name, contents && managed)
		if err != nil {
			return nil, err
		}
		for _, item := range byType[t.Name] {
			v := have.newest[item.Name]
			delete(have.newest, item.Name)
			r.pins = append(r.pins, have.pinOf(item)...)
			switch {
			case v == nil:
				r.changes = append(r.changes, folderChange{Change: created, Type: item.Type, Name: item.Name, item: item})
			case isSecret(v.Attributes):
				return nil, fleet.Errorf(fleet.Conflict, "%s is a secret in the fleet, and the folder has a value for it", v.Name).
					WithHint("take it out of the folder, and set it with: fleet param put %s --secret", v.Name)
			case !sameDefinition(v, item):
				r.changes = append(r.changes, folderChange{Change: updated, Type: item.Type, Name: item.Name, From: v.Version, item: item, have: v})
			}
		}
		for _, name := range slices.Sorted(maps.Keys(have.newest)) {
			switch v, covered := have.newest[name], prune.covers(name); {
			case isSecret(v.Attributes): // never in a folder
			case covered && managed:
				r.changes = append(r.changes, folderChange{Change: removed, Type: t.Name, Name: name, From: v.Version, have: v})
			case covered:
				r.spared[t.Name] = append(r.spared[t.Name], name)
			case managed:
				r.extra++
			}
		}
	}
	slices.SortFunc(r.changes, compareChanges)
	return r, nil
}

// compareChanges orders changes so that what others refer to comes first:
// parameters before documents, and removals last.
func compareChanges(a, b folderChange) int {
	rank := func(f folderChange) string {
		switch {
		case f.Change == removed:
			return "3"
		case f.Type == folder.Parameter:
			return "1"
		}
		return "2"
	}
	return strings.Compare(rank(a)+a.Type+" "+a.Name, rank(b)+b.Type+" "+b.Name)
}
