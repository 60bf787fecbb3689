package targets

// A mistyped exclusion would select the very hosts that it was meant to leave out. So each label,
// name and pattern in an exclusion must match a host. Only KEY?!=VALUE is exempt.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// CheckExcludedLabels returns an error unless some host has each of the labels.
func CheckExcludedLabels(ctx context.Context, api *client.Client, excluded []fleet.LabelFilter) error {
	if len(excluded) == 0 {
		return nil
	}
	known, err := readLabelValues(ctx, api)
	if err != nil {
		return err
	}

	for _, f := range excluded {
		if err := known.checkExcluded(f); err != nil {
			return err
		}
	}
	return nil
}

// checkExcluded returns an error unless some host has each value of f.
func (known labelValues) checkExcluded(f fleet.LabelFilter) error {
	values := known[f.Key]
	unknown := slices.IndexFunc(f.Values, func(value string) bool { return !values[value] })

	var missing, existing string
	switch {
	case values == nil:
		missing = f.Key
		existing = "hosts have no labels"
		if len(known) > 0 {
			existing = "the keys are: " + operator.Some(slices.Sorted(maps.Keys(known)))
		}
	case unknown >= 0:
		missing = f.Key + "=" + f.Values[unknown]
		existing = fmt.Sprintf("the values of %s are: %s", f.Key, operator.Some(slices.Sorted(maps.Keys(values))))
	default:
		return nil
	}

	optional := labelSelector{LabelFilter: f, negated: true, mayBeAbsent: true}
	return operator.Usagef("cannot exclude %s: no host has that label", missing).
		WithHint("%s\nif the label may be absent, write '%s'", existing, optional)
}

// ExpandExcluded is Expand for node sets of hosts to leave out.
func (d *Directory) ExpandExcluded(option string, sets []string) ([]fleet.NodeView, error) {
	nodes, err := d.Expand(option, sets)
	if err != nil {
		return nil, err
	}

	for _, set := range sets {
		for _, operand := range nodeset.Operands(set) {
			if err := d.checkExcluded(operand); err != nil {
				return nil, err
			}
		}
	}
	return nodes, nil
}

// checkSubtracted checks the operands that follow a ! in a node set.
func (d *Directory) checkSubtracted(set string) error {
	for op, operand := range nodeset.Operands(set) {
		if op != nodeset.Difference {
			continue
		}
		if err := d.checkExcluded(operand); err != nil {
			return err
		}
	}
	return nil
}

// checkExcluded returns an error if an operand is a name or pattern that matches no host. A saved
// target only has to exist, which its expansion checks.
func (d *Directory) checkExcluded(operand string) error {
	if strings.HasPrefix(operand, "@") {
		return nil
	}

	ids, missing, err := d.resolveNodeSet(operand, nil)
	switch {
	case err != nil:
		return err
	case len(missing) > 0:
		return d.errUnknownHosts(missing)
	case len(ids) == 0:
		return fleet.Errorf(fleet.NotFound, "cannot exclude %s: it matches no hosts%s", operand, d.rolesSuffix()).
			WithHint("correct or remove it; list the hosts with: fleet node ls")
	}
	return nil
}
