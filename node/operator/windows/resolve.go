package windows

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/window"
	"fleet/node/ssm"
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
	if err := r.resolveAll(ctx, w.Targets); err != nil {
		return nil, window.In("Targets", err)
	}
	for i := range w.Tasks {
		t := &w.Tasks[i]
		err := window.In("Targets", r.resolveAll(ctx, t.Targets))
		for field, hosts := range window.OtherHosts(t) {
			hostsErr := r.resolve(ctx, hosts)
			err = cmp.Or(err, window.In(field, hostsErr))
		}
		if err != nil {
			return nil, window.In("task "+t.Name, err)
		}
		t.Pinned = nil
	}

	if err := window.Check(w); err != nil {
		return nil, err
	}

	for i := range w.Tasks {
		t := &w.Tasks[i]
		pinErr := commandbuild.Pin(store, t)
		patchErr := r.checkPatching(ctx, w, t)
		if err := cmp.Or(pinErr, patchErr); err != nil {
			return nil, window.In("task "+t.Name, err)
		}
	}
	return r.notes, nil
}

// ResolveTarget is Resolve for one target, without validation.
func ResolveTarget(ctx context.Context, api *client.Client, t *fleet.WindowTarget) (notes []string, err error) {
	r := resolver{api: api}
	err = r.resolve(ctx, t)
	return r.notes, err
}

type resolver struct {
	api   *client.Client
	hosts *targets.Directory // read when it is first needed
	notes []string
}

func (r *resolver) notef(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.notes, note) {
		r.notes = append(r.notes, note)
	}
}

func (r *resolver) resolveAll(ctx context.Context, all []fleet.WindowTarget) error {
	for i := range all {
		if err := r.resolve(ctx, &all[i]); err != nil {
			return err
		}
	}
	return nil
}

func (r *resolver) resolve(ctx context.Context, t *fleet.WindowTarget) (err error) {
	notes, err := targets.CheckLabels(ctx, r.api, nil, t.Without)
	if err != nil {
		return window.In("Labels", err)
	}
	for _, note := range notes {
		r.notef("%s", note)
	}

	if err := r.useLabels(ctx, t); err != nil {
		return window.In("Nodes", err)
	}
	if len(t.Nodes) > 0 {
		t.InstanceIds, err = r.expand(ctx, t.Nodes)
		if err != nil {
			return window.In("Nodes", err)
		}
	}
	if len(t.Exclude) > 0 {
		t.ExcludeIds, err = r.expand(ctx, t.Exclude)
	}
	return window.In("Exclude", err)
}

// useLabels replaces a node set that is just @*, or one saved target made of labels, so
// that hosts that join later are included.
func (r *resolver) useLabels(ctx context.Context, t *fleet.WindowTarget) error {
	if len(t.Nodes) != 1 {
		return nil
	}
	name, isGroup := strings.CutPrefix(strings.TrimSpace(t.Nodes[0]), "@")
	if isGroup && name == "*" {
		t.All = len(t.Labels)+len(t.Without) == 0
		t.Nodes, t.InstanceIds = nil, nil
	}
	if _, invalid := fleet.ParseTargetName(name); !isGroup || invalid != nil {
		return nil //nolint:nilerr // it is another kind of node set
	}

	saved, err := targets.FindSaved(ctx, r.api, name)
	if err != nil {
		return err
	}
	labels, _, ok := targets.FromTargets(operator.Map(saved.Targets, func(s fleet.Target) ssm.Target { return ssm.Target(s) }))
	if ok && saved.NodeSet == "" && len(labels) > 0 {
		t.Labels = slices.Concat(t.Labels, labels)
		t.Nodes, t.InstanceIds = nil, nil
		r.notef("the labels of @%s are copied; later changes to the saved target do not apply", name)
	}
	return nil
}

func (r *resolver) expand(ctx context.Context, sets []string) (ids []fleet.NodeID, err error) {
	if r.hosts == nil {
		r.hosts, err = targets.NewDirectory(ctx, r.api)
		if err != nil {
			return nil, err
		}
	}

	nodes, err := r.hosts.Expand("", sets)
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
