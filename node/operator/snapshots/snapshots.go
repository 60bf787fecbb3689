// Package snapshots lists, creates and changes package snapshots and their labels.
package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/operator/definitions"
	"fleet/node/spec/fileset"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/snapshot"
	"fleet/node/trust/ops"
)

// View is a snapshot with its labels and copies.
type View struct {
	Name string `json:"Name"`
	snapshot.Snapshot
	Labels  []string           `json:"Labels"`
	Copies  []Copy             `json:"Copies,omitempty"` // set by WithCopies
	By      fleet.OperatorName `json:"By"`
	version uint32
}

// Copy is the state of a snapshot on one store host.
type Copy struct {
	InstanceId fleet.NodeID `json:"InstanceId"`
	Name       string       `json:"Name"`
	Problem    string       `json:"Problem,omitempty"` // empty if the copy is complete
}

// Complete returns the hosts that have a complete copy.
func (v *View) Complete() (ids []fleet.NodeID) {
	for _, c := range v.Copies {
		if c.Problem == "" {
			ids = append(ids, c.InstanceId)
		}
	}
	return ids
}

// List returns all snapshots, newest first.
func List(ctx context.Context, api *client.Client) ([]*View, error) {
	stored, err := definitions.AllReadable(ctx, api, fleet.SnapshotType)
	if err != nil {
		return nil, err
	}
	labels, err := definitions.AllReadable(ctx, api, fleet.SnapshotLabelType)
	if err != nil {
		return nil, err
	}

	all := []*View{}
	for i := range stored {
		s, err := snapshot.Parse(stored[i].Bytes())
		if err != nil {
			return nil, fmt.Errorf("snapshot %s: %w", stored[i].Name, err)
		}
		v := &View{Name: stored[i].Name, Snapshot: *s, Labels: []string{}, By: stored[i].Operator, version: stored[i].Version}
		for j := range labels {
			if l, err := snapshot.ParseLabel(labels[j].Bytes()); err == nil && l.Snapshot == v.Name {
				v.Labels = append(v.Labels, labels[j].Name)
			}
		}
		all = append(all, v)
	}

	slices.SortStableFunc(all, func(a, b *View) int { return b.Time().Compare(a.Time()) })
	return all, nil
}

// WithCopies is List, and also asks the store hosts. It returns their states, and those of the
// voters and of more hosts.
func WithCopies(ctx context.Context, api *client.Client, more ...fleet.NodeID) ([]*View, []fleet.StoreView, error) {
	all, err := List(ctx, api)
	if err != nil {
		return nil, nil, err
	}

	// If this call fails, the snapshots are still returned, together with its error.
	var found fleet.DescribeStoresResult
	err = ops.DescribeStores.Call(ctx, api, fleet.DescribeStoresRequest{Type: fleet.SnapshotType, Hosts: more}, &found)
	slices.SortFunc(found.Stores, func(a, b fleet.StoreView) int { return nodeset.Compare(a.Name, b.Name) })

	for _, v := range all {
		for _, store := range found.Stores {
			missing, isStore := store.Missing[v.Name]
			if !isStore {
				continue
			}

			c := Copy{InstanceId: store.InstanceId, Name: store.Name, Problem: store.Error}
			switch {
			case missing == fleet.UnknownFiles:
				c.Problem = cmp.Or(c.Problem, "not checked yet")
			case missing > 0:
				c.Problem = fmt.Sprintf("files missing: %d", missing)
			}
			v.Copies = append(v.Copies, c)
		}
	}
	return all, found.Stores, err
}

// Find returns the snapshot with a name or label.
func Find(all []*View, name string) (*View, error) {
	var names []string
	for _, v := range all {
		if v.Name == name || slices.Contains(v.Labels, name) {
			return v, nil
		}
		names = append(names, v.Name)
		names = append(names, v.Labels...)
	}
	return nil, definitions.NoSnapshot(name, names)
}

// ReadManifest returns the files of a snapshot.
func (v *View) ReadManifest(ctx context.Context, api *client.Client) (*fileset.Manifest, error) {
	r, err := api.Manifest(ctx, fleet.GetManifestRequest{Type: fleet.SnapshotType, Name: v.Name})
	if err != nil {
		return nil, err
	}
	b, err := bounded.Read(r, fileset.MaxManifest)
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, err
	}

	if fleet.Sum(b).String() != v.Manifest {
		return nil, fleet.Errorf(fleet.Corrupt, "the list of files of snapshot %s does not match its definition", v.Name)
	}
	return fileset.ParseManifest(b)
}

// Label moves labels to a snapshot, or removes them from it. It returns a line for each change.
func Label(ctx context.Context, api *client.Client, name string, labels []string, remove bool,
	now time.Time) (lines, warnings []string, err error) {
	all, _, err := WithCopies(ctx, api)
	if err != nil {
		return nil, nil, err
	}
	target, err := Find(all, name)
	if err != nil {
		return nil, nil, err
	}

	labels = slices.Compact(slices.Sorted(slices.Values(labels)))
	if remove {
		lines, err = removeLabels(ctx, api, all, target, labels)
		return lines, nil, err
	}
	return moveLabels(ctx, api, all, target, labels, now)
}

// labelHolder validates a label, and returns the snapshot that has it, or nil.
func labelHolder(all []*View, label string) (*View, error) {
	if err := snapshot.CheckName(label); err != nil {
		return nil, err
	}

	holder, _ := Find(all, label) //nolint:errcheck // nil for a new label
	if holder != nil && holder.Name == label {
		return nil, fleet.Errorf(fleet.Invalid, "%s is a snapshot, so it cannot be a label", label).
			WithHint("the order is: fleet snapshot label SNAPSHOT LABEL")
	}
	return holder, nil
}

func removeLabels(ctx context.Context, api *client.Client, all []*View, from *View, labels []string) (lines []string, err error) {
	var existing []string
	for _, label := range labels {
		holder, err := labelHolder(all, label)
		switch {
		case err != nil:
			return nil, err
		case holder == nil:
			continue // already as requested
		case holder != from:
			return nil, fleet.Errorf(fleet.Conflict, "the label %s is on snapshot %s, not %s", label, holder.Name, from.Name)
		}
		existing = append(existing, label)
		lines = append(lines, label+": removed from "+from.Name)
	}
	if len(existing) == 0 {
		return nil, nil
	}

	_, err = definitions.Remove(ctx, api, fleet.SnapshotLabelType, existing)
	return lines, err
}

func moveLabels(ctx context.Context, api *client.Client, all []*View, to *View, labels []string,
	now time.Time) (lines, warnings []string, err error) {
	var changes []client.Change
	for _, label := range labels {
		from, err := labelHolder(all, label)
		switch {
		case err != nil:
			return nil, nil, err
		case from == to:
			continue // already as requested
		case from == nil:
			lines = append(lines, label+": "+to.Name)
		default:
			lines = append(lines, label+": "+from.Name+" -> "+to.Name)
			if to.Time().Before(from.Time()) {
				warnings = append(warnings, to.Name+" is older than "+from.Name+"; installed packages are not downgraded (see fleet patch undo)")
			}
		}

		content := snapshot.Encode(&snapshot.Label{Snapshot: to.Name})
		changes = append(changes, definitions.NewVersion(label, content, nil))
	}
	if len(changes) == 0 {
		return nil, nil, nil
	}

	warnings = append(warnings, promotionWarnings(ctx, api, to, now)...)
	_, err = definitions.Put(ctx, api, fleet.SnapshotLabelType, changes, nil)
	return lines, warnings, err
}
