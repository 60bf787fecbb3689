package ssmimport

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/ssmpatching"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// An exportedBaseline is assembled from several outputs, because get-patch-baseline does not state
// whether a baseline is the default.
type exportedBaseline struct {
	name      string
	details   []byte // from get-patch-baseline
	isDefault bool
	groups    []string
}

func (a *Account) convertBaselines() error {
	if len(a.baselines) > 0 && !a.defaultsKnown {
		a.warn(nextImport("describe-patch-baselines"), "the export does not state which baselines are defaults")
	}

	var converted []fleet.DefinitionView
	for _, id := range sortedKeys(a.baselines) {
		exported := a.baselines[id]
		exported.name = cmp.Or(exported.name, id, "baseline")
		if exported.isUnchangedPredefined() {
			continue
		}
		name, b, err := exported.convert()
		if err != nil {
			a.skip("write it before you apply the folder, or its hosts are patched by another baseline",
				"the baseline %s: %v", exported.name, err)
			continue
		}

		v := fleet.DefinitionView{Name: a.uniqueName(folder.Baseline, name)}
		v.SetBytes(b.JSON())
		converted = append(converted, v)
		a.into.AddConverted(folder.Baseline, v.Name, v.Bytes())
	}

	// Every patch command would fail if two baselines claimed the same hosts.
	if _, err := definition.BindBaselines(converted, nil); err != nil {
		return fleet.Errorf(fleet.Conflict, "%v", err).WithHint("import one region at a time")
	}
	return nil
}

// isUnchangedPredefined reports whether fleet already treats a baseline as the account does.
func (e *exportedBaseline) isUnchangedPredefined() bool {
	return definition.BuiltIn(e.name) && len(e.groups) == 0 && !e.replacesDefault()
}

// replacesDefault reports whether the account has chosen the baseline over the one that applies anyway.
func (e *exportedBaseline) replacesDefault() bool {
	if definition.BuiltIn(e.name) {
		return e.isDefault && definition.OptionalBaseline(e.name)
	}
	return e.isDefault
}

// convert returns the name and content of the baseline to store.
func (e *exportedBaseline) convert() (name string, b *definition.Baseline, err error) {
	switch {
	case definition.BuiltIn(e.name):
		name, b = ssmpatching.CopyOfPredefined(e.name)
		if b == nil {
			return "", nil, fmt.Errorf("fleet does not include it, but it has the patch groups %s", folder.Sample(e.groups))
		}
	case e.details == nil:
		return "", nil, errors.New(`the export only lists it, without the output of "aws ssm get-patch-baseline"`)
	default:
		name = e.name
		b, err = definition.ParseNewBaseline(e.details)
		if err != nil {
			return "", nil, err
		}
	}

	groups := slices.Concat(b.PatchGroups, e.groups)
	slices.Sort(groups)
	b.PatchGroups = slices.Compact(groups)
	b.Default = e.replacesDefault()
	return name, b, nil
}
