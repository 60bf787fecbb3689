package ssmpatching

// This file reads and writes patch baselines, which are either predefined or stored by users.
//
// fleet keeps numbered versions of a stored baseline. Hosts use the one with the label "default", or
// else the newest. SSM has no versions, so its clients see only the one that hosts use. A change starts
// from that version and moves the label to the result. Otherwise it would publish any drafts that were
// stored after the labeled version.

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
)

// baselineCopyPrefix starts the name of a stored copy of a predefined baseline.
//
// Predefined baselines are read-only, but clients can assign patch groups to them. They can also make
// an "optional" one, which is not its system's built-in default, the default. The copy records those
// two settings, and clients see it as the predefined baseline itself. A copy that differs in any other
// way is treated as an ordinary baseline.
const baselineCopyPrefix = "copy-of-"

// A baseline is a stored or predefined patch baseline.
type baseline struct {
	definition.Baseline
	name   string
	stored fleet.DefinitionView // for a predefined baseline, its stored copy, if any
}

func (b *baseline) id() string       { return definition.BaselineID(b.name) }
func (b *baseline) predefined() bool { return definition.BuiltIn(b.name) }

// isFallback reports whether hosts use b when no stored baseline applies to them.
func (b *baseline) isFallback() bool { return b.predefined() && !definition.OptionalBaseline(b.name) }

// rewrite stores next in ch as the baseline's new content, unless the content is unchanged.
func (b *baseline) rewrite(ch *objects.Change, next definition.Baseline) {
	if bytes.Equal(next.JSON(), b.JSON()) {
		return
	}
	ch.Content = next.JSON()
	if slices.Contains(b.stored.Labels, fleet.DefaultLabel) {
		ch.Labels = []fleet.LabelMove{{Label: fleet.DefaultLabel, From: b.stored.Version, To: b.stored.Newest + 1}}
	}
}

var predefinedBaselines = sync.OnceValue(func() (all []baseline) {
	for _, name := range definition.PredefinedBaselines() {
		content, _ := definition.PredefinedBaseline(name)
		b, err := definition.ParseBaseline(content)
		if err != nil {
			panic(err)
		}
		all = append(all, baseline{Baseline: *b, name: name})
	}
	return all
})

// A baselineList has all baselines, the predefined ones first.
type baselineList []baseline

// readStoredBaselines returns the version in use of each stored baseline.
func readStoredBaselines(ctx context.Context, c *call.Call) ([]fleet.DefinitionView, error) {
	const withContents = true
	stored, err := objects.List(ctx, c, objects.Baseline, withContents)
	if err != nil {
		return nil, err
	}

	// A caller whose roles do not cover baselines gets an empty list instead of an error. A lookup by
	// name is denied, so make one with an arbitrary name.
	if len(stored) == 0 && c.API.Limited() {
		if _, err := newestBaselineMetadata(ctx, c, "any"); err != nil {
			return nil, err
		}
	}
	return stored, nil
}

// newestBaselineMetadata maps name to its newest version, if any. That version may record a deletion.
func newestBaselineMetadata(ctx context.Context, c *call.Call, name string) (map[string]fleet.DefinitionView, error) {
	const withContents = false
	return definitions.Newest(ctx, c.API, objects.Baseline.Type, withContents, name)
}

// listBaselines returns all baselines, with each stored copy merged into its predefined baseline.
func listBaselines(ctx context.Context, c *call.Call) (baselineList, error) {
	stored, err := readStoredBaselines(ctx, c)
	if err != nil {
		return nil, err
	}

	all := baselineList(slices.Clone(predefinedBaselines()))
	for _, v := range stored {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			return nil, objects.Baseline.Unreadable(&v, err)
		}

		if original := all.originalOf(v.Name, *b); original != nil {
			original.Baseline = *b
			original.stored = v
		} else {
			all = append(all, baseline{Baseline: *b, name: v.Name, stored: v})
		}
	}
	return all, nil
}

// originalOf returns the predefined baseline of which a stored one is a copy, or nil.
func (all baselineList) originalOf(storedName string, content definition.Baseline) *baseline {
	name, namedAsCopy := strings.CutPrefix(storedName, baselineCopyPrefix)
	if !namedAsCopy {
		return nil
	}

	// Ignore the settings in which a copy may differ.
	content.PatchGroups = nil
	if definition.OptionalBaseline(name) {
		content.Default = false
	}
	return all.first(func(b *baseline) bool {
		return b.predefined() && b.name == name && bytes.Equal(b.JSON(), content.JSON())
	})
}

func (all baselineList) first(match func(*baseline) bool) *baseline {
	for i := range all {
		if match(&all[i]) {
			return &all[i]
		}
	}
	return nil
}

// find returns the baseline with an ID or ARN. Scans report the ID of a copy, so that works too.
func (all baselineList) find(id string) (*baseline, error) {
	plain := objects.Baseline.WithoutARN(id)
	b := all.first(func(b *baseline) bool {
		return b.id() == plain || definition.BaselineID(cmp.Or(b.stored.Name, b.name)) == plain
	})
	if b != nil {
		return b, nil
	}
	return nil, objects.Baseline.NotFound(id)
}

// isDefault reports whether hosts without a patch group use b.
func (all baselineList) isDefault(b *baseline) bool {
	if b.Default {
		return true
	}
	replacesFallback := func(other *baseline) bool { return other.Default && other.OperatingSystem == b.OperatingSystem }
	return b.isFallback() && all.first(replacesFallback) == nil
}

// effective returns the baseline that a patch command gives to a host of a system and group.
func (all baselineList) effective(system, group string) (*baseline, error) {
	system = cmp.Or(system, definition.Windows)

	// A patch command fails if two baselines claim the same hosts. Bind them only to get that error.
	var stored []fleet.DefinitionView
	for _, b := range all {
		if b.stored.Name != "" && b.OperatingSystem == system {
			stored = append(stored, b.stored)
		}
	}
	if _, err := definition.BindBaselines(stored, nil); err != nil {
		return nil, err
	}

	b := all.first(func(b *baseline) bool { return b.OperatingSystem == system && slices.Contains(b.PatchGroups, group) })
	if b == nil {
		b = all.first(func(b *baseline) bool { return b.OperatingSystem == system && all.isDefault(b) })
	}
	if b == nil {
		return nil, awserr.Unsupported("the OperatingSystem %s", system)
	}
	return b, nil
}

// withBaseline calls f with the baseline that has an ID, and retries on a conflict. A gateway
// changes one baseline at a time, because groups and defaults affect all of them.
func withBaseline(ctx context.Context, c *call.Call, id string, f func(all baselineList, b *baseline) error) error {
	unlock := c.Objects.Lock(objects.Baseline.Type)
	defer unlock()

	_, err := objects.RetryOnConflict(ctx, func() (*baseline, error) {
		all, err := listBaselines(ctx, c)
		if err != nil {
			return nil, err
		}
		b, err := all.find(id)
		if err != nil {
			return nil, err
		}
		return b, f(all, b)
	})
	return err
}

// defineBaseline applies a change to a stored baseline.
func defineBaseline(ctx context.Context, c *call.Call, b *baseline, f func(ch *objects.Change)) (*fleet.DefinitionView, error) {
	// objects.Define requires the newest version's number, but b.stored may be an older, labeled version.
	old := b.stored
	old.Version = old.Newest
	return objects.Define(ctx, c, objects.Baseline, &old, func(_ *fleet.DefinitionView, ch *objects.Change) error {
		f(ch)
		return nil
	})
}

// prepareCopy initializes b.stored for a predefined baseline that has no stored copy yet.
func prepareCopy(ctx context.Context, c *call.Call, b *baseline) error {
	if b.stored.Name != "" {
		return nil
	}

	name := baselineCopyPrefix + b.name
	newest, err := newestBaselineMetadata(ctx, c, name)
	if err != nil {
		return err
	}

	// listBaselines would have merged a true copy into b, so a baseline with this name has other content.
	if v, known := newest[name]; known && !v.Removed {
		return fleet.Errorf(fleet.Conflict, "the baseline %s differs from %s: register it instead, or delete it", name, b.name)
	}

	// Version numbers continue after those of a deleted copy.
	b.stored = fleet.DefinitionView{Name: name, Newest: newest[name].Version}
	return nil
}

// assign stores a baseline's patch groups and default flag in ch. If a predefined baseline is
// left with neither, ch deletes its stored copy.
func (b *baseline) assign(ch *objects.Change, groups []string, isDefault bool) {
	next := b.Baseline
	next.PatchGroups = groups
	next.Default = isDefault

	ch.Remove = b.predefined() && len(groups) == 0 && !isDefault
	if !ch.Remove {
		b.rewrite(ch, next)
	}
}

// setPatchGroups replaces a baseline's groups.
func setPatchGroups(ctx context.Context, c *call.Call, b *baseline, groups []string) error {
	if err := prepareCopy(ctx, c, b); err != nil {
		return err
	}
	_, err := defineBaseline(ctx, c, b, func(ch *objects.Change) { b.assign(ch, groups, b.Default) })
	return err
}
