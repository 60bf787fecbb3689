package console

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/credentials"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

var selectionRoutes = []Route{read("selection.choices", listChoices), action("selection.preview", previewSelection)}

// A selection is the host picker's fields, which mean the same as the CLI's flags.
type selection struct {
	Node    string   // a node set; "@*" is all hosts
	Labels  []string // KEY=VALUE, KEY=A,B, KEY!=VALUE or KEY?!=VALUE
	Exclude string   // a node set
}

// resolve returns the selected hosts on which the caller's roles allow a request.
func (c *caller) resolve(ctx context.Context, s selection, request policy.Request) (*targets.Selection, error) {
	sel := targets.Selector{For: request}
	var err error
	sel.Labels, sel.Without, err = targets.ParseLabels(s.Labels)
	if err != nil {
		return nil, err
	}

	switch set := strings.TrimSpace(s.Node); set {
	case "":
	case "@*":
		sel.All = len(s.Labels) == 0
	default:
		sel.Sets = []string{set}
	}
	if set := strings.TrimSpace(s.Exclude); set != "" {
		sel.Exclude = []string{set}
	}

	notes, err := targets.CheckLabels(ctx, c.api, s.Labels)
	if err != nil {
		return nil, err
	}
	hosts, err := targets.Resolve(ctx, c.api, sel)
	if err != nil {
		return nil, err
	}

	hosts.Notes = append(hosts.Notes, notes...)
	for _, t := range hosts.Saved {
		c.noteTargetChange(t)
		if note, ok := c.changedTargets.Load(t.Name); ok {
			hosts.Notes = append(hosts.Notes, note.(string))
		}
	}
	return hosts, hosts.Require()
}

// noteTargetChange stores a warning if a saved target has changed since the user last saw it. A
// change is detected only once, but every preview must show it.
func (c *caller) noteTargetChange(t fleet.TargetView) {
	if notes := c.cfg.Directory.ChangedTargets(c.api, []fleet.TargetView{t}); notes != nil {
		c.changedTargets.Store(t.Name, notes[0])
	}

	// A shared console has no per-user directory, so it tracks changes in memory.
	isShared := c.login != nil
	if !isShared {
		return
	}
	last, seen := c.seenTargets.Swap(t.Name, t.Modified)
	changed := seen && last != t.Modified
	if changed && t.Operator != c.api.Operator() {
		c.changedTargets.Store(t.Name, credentials.TargetChange(t))
	}
}

// predictDenial returns the denial that a request would get on every host, without recording it.
// That keeps a page that is merely open out of the audit trail.
func (c *caller) predictDenial(ctx context.Context, request policy.Request) error {
	access, err := targets.AccessOf(ctx, c.api)
	if err != nil {
		return err
	}
	return access.Check(request, nil)
}

// A targetPreview shows which hosts an action would reach.
type targetPreview struct {
	Count   int
	Set     string
	Offline string `json:",omitempty"` // a node set
	Notes   []string
}

func (c *caller) preview(ctx context.Context, hosts *targets.Selection) (targetPreview, error) {
	p := targetPreview{Count: len(hosts.Nodes), Set: nodeset.Fold(targets.Names(hosts.Nodes)), Notes: hosts.Notes}

	all, err := c.allHosts(ctx)
	selected := targets.NamesByID(hosts.Nodes)
	var offline []string
	for _, n := range all {
		if name, ok := selected[n.InstanceId]; ok && n.PingStatus != fleet.PingOnline {
			offline = append(offline, name)
		}
	}
	p.Offline = nodeset.Fold(offline)
	return p, err
}

func previewSelection(ctx context.Context, c *caller, s selection) (targetPreview, error) {
	hosts, err := c.resolve(ctx, s, policy.Request{})
	if err != nil {
		return targetPreview{}, err
	}
	return c.preview(ctx, hosts)
}

// choices are suggestions for the host picker.
type choices struct {
	Labels []string // KEY=VALUE
	Sets   []string // saved targets and host names
}

const maxChoices = 200

func listChoices(ctx context.Context, c *caller, _ none) (choices, error) {
	all, err := c.allHosts(ctx)
	if err != nil {
		return choices{}, err
	}
	saved, err := targets.ListSaved(ctx, c.api)
	if err != nil && fleet.KindOf(err) != fleet.Denied {
		return choices{}, err
	}

	var labels []string
	for _, n := range all {
		for key, value := range n.Labels {
			labels = append(labels, key+"="+value)
		}
	}
	slices.Sort(labels)
	labels = slices.Compact(labels)

	sets := operator.Map(saved, func(t fleet.TargetView) string { return "@" + string(t.Name) })
	sets = append(sets, targets.Names(all)...)
	return choices{first(labels, maxChoices), first(sets, maxChoices)}, nil
}
