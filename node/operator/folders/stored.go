package folders

// This file loads the fleet's side of a comparison with a folder. A file is compared with the newest
// version of its definition. That is normally also the version in use, but an operator can pin an older
// one with the label "default", and applying the file then does not change what is used.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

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
