package statewriter

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/snapshot"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// currentContent returns the content of a definition, or nil.
func currentContent(v state.View, typ, name string) []byte {
	if version, err := v.FindVersion(typ, name, ""); err == nil {
		return v.DefinedContent(version.Content)
	}
	return nil
}

// checkSnapshot keeps a snapshot's files the same in all its versions.
func checkSnapshot(v state.View, name string, content []byte) error {
	s, err := snapshot.Parse(content)
	if err != nil {
		return err
	}

	old, err := snapshot.Parse(currentContent(v, fleet.SnapshotType, name))
	if err == nil && !old.SameFiles(s) {
		return fleet.Errorf(fleet.Invalid, "snapshot %s exists with other files, and they cannot change", name).
			WithHint("choose another name")
	}
	if currentContent(v, fleet.SnapshotLabelType, name) != nil {
		return fleet.Errorf(fleet.Invalid, "%s is a snapshot label", name).WithHint("choose another name")
	}
	return nil
}

// checkSnapshotLabel requires a label to point to a snapshot, and not to have the name of one.
func checkSnapshotLabel(v state.View, name string, content []byte) error {
	l, err := snapshot.ParseLabel(content)
	switch {
	case err != nil:
		return err
	case currentContent(v, fleet.SnapshotType, name) != nil:
		return fleet.Errorf(fleet.Invalid, "%s is a snapshot, so it cannot be a label", name).
			WithHint("the order is: fleet snapshot label SNAPSHOT LABEL")
	case currentContent(v, fleet.SnapshotType, l.Snapshot) == nil:
		return fleet.Errorf(fleet.NotFound, "snapshot %q not found", l.Snapshot).WithHint("list them with: fleet snapshot ls")
	}
	return nil
}

// checkSnapshotDefault requires the fleet's default to be an existing snapshot or label.
func checkSnapshotDefault(v state.View, content []byte) error {
	target, err := snapshot.ParseLabel(content)
	if err != nil {
		return err
	}

	isSnapshot := currentContent(v, fleet.SnapshotType, target.Snapshot) != nil
	isLabel := currentContent(v, fleet.SnapshotLabelType, target.Snapshot) != nil
	if !isSnapshot && !isLabel {
		return fleet.Errorf(fleet.NotFound, "there is no snapshot or snapshot label %q", target.Snapshot).
			WithHint("list them with: fleet snapshot ls")
	}
	return nil
}

// checkSnapshotRemoval protects a snapshot that has a label, or that a host, window or association uses.
func checkSnapshotRemoval(v state.View, name string) error {
	for _, d := range v.DefinitionsOfType(fleet.SnapshotLabelType) {
		if l, err := snapshot.ParseLabel(currentContent(v, d.Type, d.Name)); err == nil && l.Snapshot == name {
			return fleet.Errorf(fleet.Conflict, "snapshot %s has the label %s", name, d.Name).
				WithHint("move the label to another snapshot, or remove it: fleet snapshot label %s %s --remove", name, d.Name)
		}
	}
	return checkUnused(v, "snapshot", name)
}

// checkUnused returns an error if a host, window or association uses a snapshot or snapshot label.
func checkUnused(v state.View, noun, name string) error {
	if v.DefaultSnapshot(state.Present) == name {
		return fleet.Errorf(fleet.Conflict, "the %s %s is the fleet's default", noun, name).
			WithHint("choose another default first, or remove it: fleet snapshot default none")
	}
	if slices.ContainsFunc(v.Nodes(), func(n *fleet.Node) bool { return n.Labels[snapshot.HostLabel] == name }) {
		return fleet.Errorf(fleet.Conflict, "hosts use the %s %s by default", noun, name).
			WithHint("change their label first; list them with: fleet node ls --label %s=%s", snapshot.HostLabel, name)
	}

	for _, typ := range []string{fleet.WindowType, fleet.AssociationType} {
		for _, d := range v.DefinitionsOfType(typ) {
			if slices.Contains(snapshotsOf(typ, currentContent(v, typ, d.Name)), name) {
				return fleet.Errorf(fleet.Conflict, "%s %s uses the %s %s", state.DefinitionNoun(typ), d.Name, noun, name).
					WithHint("change or remove it first")
			}
		}
	}
	return nil
}

// snapshotsOf returns the values of the parameter Snapshot in a window or association.
func snapshotsOf(typ string, content []byte) (names []string) {
	if typ == fleet.AssociationType {
		if a, err := association.Parse(content); err == nil {
			names = a.Parameters["Snapshot"]
		}
	} else if w, err := window.Parse(content); err == nil {
		for _, t := range w.Tasks {
			names = append(names, t.Parameters["Snapshot"]...)
		}
	}
	return names
}
