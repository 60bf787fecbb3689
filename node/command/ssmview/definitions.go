package ssmview

import (
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// Definition returns a version of a definition, which is also the input of node/spec/paramstore.
func Definition(store state.View, d *fleet.Definition, v *fleet.DefinitionVersion, content bool) fleet.DefinitionView {
	view := fleet.DefinitionView{
		Name:       d.Name,
		Version:    v.N,
		Newest:     d.Newest().N,
		Removed:    v.Removed,
		Attributes: v.Attributes,
		Operator:   v.Operator,
		Modified:   fleet.InstantOf(v.Stamp),
	}
	if v.Removed {
		return view // an expired parameter still has its policies, but only as proof
	}
	view.SHA256 = v.Content.String()

	for _, l := range d.Labels {
		if l.Version == v.N {
			view.Labels = append(view.Labels, l.Label)
		}
	}

	if len(d.Annotations) > 0 {
		view.Annotations = make(map[string]string, len(d.Annotations))
	}
	for _, a := range d.Annotations {
		view.Annotations[a.Key] = a.Value
	}

	if content {
		view.SetBytes(store.DefinedContent(v.Content))
	}
	return view
}
