package ssmimport

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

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
		c, err := exported.convert()
		if err != nil {
			a.skip("write it before you apply the folder, or its hosts are patched by another baseline",
				"the baseline %s: %v", exported.name, err)
			continue
		}

		v := fleet.DefinitionView{Name: a.uniqueName(folder.Baseline, id, c.Name)}
		v.SetBytes(c.Baseline.JSON())
		a.differs(title(folder.Baseline, v.Name), "", c.Notes...)
		if c.Name != exported.name {
			a.differs(title(folder.Baseline, v.Name), "", "fleet reserves its name in SSM, "+exported.name)
		}
		converted = append(converted, v)
		a.into.AddConverted(folder.Baseline, v.Name, v.Bytes())
	}

	// Every patch command would fail if two baselines claimed the same hosts.
	if _, err := definition.BindBaselines(converted, nil); err != nil {
		return fleet.Errorf(fleet.Conflict, "%v", err).WithHint("import one region at a time")
	}
	return nil
}

// isPredefined reports whether the baseline is AWS's. An account's own can have a name that fleet
// reserves, such as amazon-linux, and the export then has its details.
func (e *exportedBaseline) isPredefined() bool {
	return definition.BuiltIn(e.name) && (e.details == nil || strings.HasPrefix(e.name, "AWS-"))
}

// isUnchangedPredefined reports whether fleet already treats a baseline as the account does.
func (e *exportedBaseline) isUnchangedPredefined() bool {
	return e.isPredefined() && len(e.groups) == 0 && !e.replacesDefault()
}

// replacesDefault reports whether the account has chosen the baseline over the one that applies anyway.
func (e *exportedBaseline) replacesDefault() bool {
	if e.isPredefined() {
		return e.isDefault && definition.OptionalBaseline(e.name)
	}
	return e.isDefault
}

func (e *exportedBaseline) convert() (c *ssmpatching.Converted, err error) {
	switch {
	case e.isPredefined():
		c = new(ssmpatching.Converted)
		c.Name, c.Baseline = ssmpatching.CopyOfPredefined(e.name)
		if c.Baseline == nil {
			return nil, fmt.Errorf("fleet does not include it, but it has the patch groups %s", folder.Sample(e.groups))
		}
	case e.details == nil:
		return nil, errors.New(`the export only lists it, without the output of "aws ssm get-patch-baseline"`)
	default:
		c, err = ssmpatching.Convert(e.details)
		if err != nil {
			return nil, err
		}
	}

	groups := slices.Concat(c.Baseline.PatchGroups, e.groups)
	slices.Sort(groups)
	c.Baseline.PatchGroups = slices.Compact(groups)
	c.Baseline.Default = e.replacesDefault()
	return c, nil
}
