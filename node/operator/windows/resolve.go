package windows

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// Resolve turns a window as it was written into the form that is stored, and validates it
// except for its schedule. Node sets become IDs, a saved target that has only labels becomes
// those labels, and stored documents are pinned. Errors name the field.
func Resolve(ctx context.Context, api *client.Client, w *fleet.Window) (notes []string, err error) {
	return ResolveWith(ctx, api, definitions.Store(ctx, api), w)
}

// ResolveWith is Resolve with documents and parameters from store.
func ResolveWith(ctx context.Context, api *client.Client, store commandbuild.Store, w *fleet.Window) (notes []string, err error) {
	r := resolver{api: api}
	return r.resolveWindow(ctx, store, w)
}

// ResolveChanges is ResolveWith for a stored window that was edited. The IDs and pins that it still has stay.
func ResolveChanges(ctx context.Context, api *client.Client, store commandbuild.Store, w *fleet.Window) (notes []string, err error) {
	r := resolver{api: api, keeps: true}
	return r.resolveWindow(ctx, store, w)
}

// A Resolver is ResolveWith or ResolveChanges.
type Resolver func(context.Context, *client.Client, commandbuild.Store, *fleet.Window) (notes []string, err error)

func (r *resolver) resolveWindow(ctx context.Context, store commandbuild.Store, w *fleet.Window) (notes []string, err error) {
	if err := r.resolveAll(ctx, w.Targets); err != nil {
		return nil, window.InField("Targets", err)
	}
	for i := range w.Tasks {
		t := &w.Tasks[i]
		if err := r.resolveTask(ctx, t); err != nil {
			return nil, window.InField("task "+t.Name, err)
		}
		if !r.keeps {
			t.Pinned = nil // old pins need no validation, because Pin replaces them below
		}
	}

	if err := window.Check(w); err != nil {
		return nil, err
	}

	for i := range w.Tasks {
		t := &w.Tasks[i]
		pinErr := commandbuild.Pin(PinnedStore(store, t.Pinned), t)
		patchErr := r.checkPatching(ctx, w, t)
		if err := cmp.Or(pinErr, patchErr); err != nil {
			return nil, window.InField("task "+t.Name, err)
		}
	}
	return r.notes, nil
}

// PinnedStore returns a store in which each reference that has a pin finds that version.
func PinnedStore(store commandbuild.Store, pins map[string]fleet.DocumentPin) commandbuild.Store {
	if len(pins) == 0 {
		return store
	}
	return commandbuild.StoreFunc(func(typ, reference string) (*fleet.DefinitionView, error) {
		if pin, ok := pins[reference]; ok && (typ == folder.Document || typ == fleet.RunbookType) {
			name, _ := fleet.CutSelector(reference)
			reference = fmt.Sprintf("%s:%d", name, pin.Version)
		}
		return store.Find(typ, reference)
	})
}

// ResolveTarget is Resolve for one target, without validation.
func ResolveTarget(ctx context.Context, api *client.Client, t *fleet.WindowTarget) (notes []string, err error) {
	r := resolver{api: api}
	err = r.resolve(ctx, t)
	return r.notes, err
}

type resolver struct {
	api   *client.Client
	keeps bool               // see ResolveChanges
	hosts *targets.Directory // read when it is first needed
	notes []string
}

func (r *resolver) notef(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.notes, note) {
		r.notes = append(r.notes, note)
	}
}

// resolveTask resolves every field of a task that selects hosts, and returns the first error.
func (r *resolver) resolveTask(ctx context.Context, t *fleet.WindowTask) error {
	targetsErr := r.resolveAll(ctx, t.Targets)
	firstErr := window.InField("Targets", targetsErr) // nil stays nil

	for field, hosts := range window.OtherHosts(t) {
		if err := r.resolve(ctx, hosts); err != nil && firstErr == nil {
			firstErr = window.InField(field, err)
		}
	}
	return firstErr
}

func (r *resolver) resolveAll(ctx context.Context, all []fleet.WindowTarget) error {
	for i := range all {
		if err := r.resolve(ctx, &all[i]); err != nil {
			return err
		}
	}
	return nil
}

// resolve converts the node sets of a target, such as web[1-3] or @prod, to labels or IDs.
func (r *resolver) resolve(ctx context.Context, t *fleet.WindowTarget) (err error) {
	keepsNodes := r.keeps && len(t.InstanceIds) > 0
	keepsExcluded := r.keeps && len(t.ExcludeIds) > 0
	if !keepsNodes {
		if err := r.useLabels(ctx, t); err != nil {
			return window.InField("Nodes", err)
		}
	}
	if len(t.Nodes) > 0 && !keepsNodes {
		t.InstanceIds, err = r.expand(ctx, t.Nodes, (*targets.Directory).Expand)
		if err != nil {
			return window.InField("Nodes", err)
		}
	}
	if len(t.Exclude) > 0 && !keepsExcluded {
		t.ExcludeIds, err = r.expand(ctx, t.Exclude, (*targets.Directory).ExpandExcluded)
		if err != nil {
			return window.InField("Exclude", err)
		}
	}
	return nil
}

// useLabels replaces a node set that is just @*, or one saved target made of labels, so
// that hosts that join later are included.
func (r *resolver) useLabels(ctx context.Context, t *fleet.WindowTarget) error {
	if len(t.Nodes) != 1 {
		return nil
	}
	name, isGroup := strings.CutPrefix(strings.TrimSpace(t.Nodes[0]), "@")
	if !isGroup {
		return nil
	}

	if name == "*" {
		// @* is every host, so only the target's label filters are left to narrow it.
		hasFilters := len(t.Labels) > 0 || len(t.Without) > 0
		t.All = !hasFilters
		t.Nodes, t.InstanceIds = nil, nil
		return nil
	}
	if _, err := fleet.ParseTargetName(name); err != nil {
		return nil //nolint:nilerr // it is a longer node set, such as "@web,db1"
	}

	saved, err := targets.FindSaved(ctx, r.api, name)
	if err != nil {
		return err
	}
	labels, ok := targets.LabelsOf(*saved)
	hasOnlyLabels := ok && saved.NodeSet == "" && len(labels) > 0
	if hasOnlyLabels {
		for _, label := range labels {
			if !slices.ContainsFunc(t.Labels, func(have fleet.LabelFilter) bool { return reflect.DeepEqual(have, label) }) {
				t.Labels = append(t.Labels, label)
			}
		}
		t.Nodes, t.InstanceIds = nil, nil
		r.notef("the labels of @%s are copied; later changes to the saved target do not apply", name)
	}
	return nil
}

// An expander is a method of Directory that looks up node sets.
type expander func(d *targets.Directory, option string, sets []string) ([]fleet.NodeView, error)

// expand returns the sorted IDs of the hosts that node sets match now. It adds a note if the sets
// have a wildcard or a saved target, which the user may expect to match future hosts too.
func (r *resolver) expand(ctx context.Context, sets []string, lookUp expander) (ids []fleet.NodeID, err error) {
	if r.hosts == nil {
		r.hosts, err = targets.NewDirectory(ctx, r.api)
		if err != nil {
			return nil, err
		}
	}

	nodes, err := lookUp(r.hosts, "", sets)
	if err != nil {
		return nil, err
	}
	if text := strings.Join(sets, ","); strings.ContainsAny(text, "*?@") {
		r.notef("%s is fixed to the %s that it matches now; to follow changes, select hosts by label",
			text, operator.Count(len(nodes), "host"))
	}

	ids = operator.Map(nodes, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })
	slices.Sort(ids)
	return ids, nil
}
