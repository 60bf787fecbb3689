package enroll

// This file brings the labels of members up to date. A run adds the labels that a member lacks. It
// changes or removes one only if an earlier run set it, which the host's record shows. Any other value
// is someone's decision, which a command line in a cron job must not undo.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/protocol/bootstrap"
	"fleet/node/ssm"
	"fleet/node/system/openssh"
)

// A labelPlan is how a host's labels change.
type labelPlan struct {
	set    []ssm.Tag
	remove []string
	owned  map[string]bootstrap.Label // for the record, once the changes are made
}

func (p labelPlan) changesLabels() bool { return len(p.set)+len(p.remove) > 0 }

// texts returns the changes as "fleet node label" takes them: KEY=VALUE, or KEY- for a removal.
func (p labelPlan) texts() (texts []string) {
	for _, tag := range p.set {
		texts = append(texts, tag.Key+"="+tag.Value)
	}
	for _, key := range p.remove {
		texts = append(texts, key+"-")
	}
	return texts
}

// planLabels compares the labels that the host has with those of its target.
func (h *host) planLabels(current map[string]string) labelPlan {
	plan := labelPlan{owned: map[string]bootstrap.Label{}}
	if h.record.Node == h.facts.Node {
		for key, label := range h.record.Labels {
			if value, found := current[key]; found && value == label.Value {
				plan.owned[key] = label
			}
		}
	}

	for _, key := range slices.Sorted(maps.Keys(h.Labels)) {
		wanted := h.Labels[key]
		value, found := current[key]
		_, isOwned := plan.owned[key]
		switch {
		case found && value == wanted:
		case found && !isOwned:
			h.warn(fmt.Sprintf("the label %s keeps its value, because fleet enroll did not set that", key),
				"change it with: fleet node label HOST "+openssh.Quote(key+"="+wanted))
		default:
			plan.set = append(plan.set, ssm.Tag{Key: key, Value: wanted})
			plan.owned[key] = h.recordedLabel(key)
		}
	}

	for _, key := range h.formerGroups(current) {
		label, isOwned := plan.owned[key]
		switch {
		case !isOwned:
			h.warn(fmt.Sprintf("the label %s stays, because fleet enroll did not record it; the inventory does not list that group", key),
				"remove it with: fleet node label HOST "+key+"-")
		case label.Inventory == h.Inventory: // the groups of another inventory still apply
			plan.remove = append(plan.remove, key)
			delete(plan.owned, key)
		}
	}
	return plan
}

// formerGroups returns the labels of the groups in which the run's inventory does not have the host.
func (h *host) formerGroups(current map[string]string) (keys []string) {
	for _, key := range slices.Sorted(maps.Keys(current)) {
		_, wanted := h.Labels[key]
		isGroup := strings.HasPrefix(key, targets.GroupLabelPrefix) && current[key] == targets.GroupLabelValue
		if h.Inventory != "" && isGroup && !wanted {
			keys = append(keys, key)
		}
	}
	return keys
}

// recordedLabel returns the record of one of the target's labels.
func (h *host) recordedLabel(key string) bootstrap.Label {
	label := bootstrap.Label{Value: h.Labels[key]}
	if slices.Contains(h.Groups, key) {
		label.Inventory = h.Inventory
	}
	return label
}

// updateLabels changes the labels of members, and then the record of every host.
func (e *enrollment) updateLabels(ctx context.Context) error {
	hosts := e.where(func(h *host) bool { return h.wasMember && h.labels.changesLabels() })
	if len(hosts) > 0 {
		if err := e.relabel(ctx, hosts); err != nil {
			return err
		}
	}

	for _, h := range e.where((*host).recordIsOutdated) {
		h.record.Node, h.record.Labels = h.facts.Node, h.labels.owned
		h.Err = h.saveRecord(ctx)
	}
	return context.Cause(ctx)
}

func (h *host) recordIsOutdated() bool {
	return !maps.Equal(h.record.Labels, h.labels.owned) || (len(h.labels.owned) > 0 && h.record.Node != h.facts.Node)
}

func (e *enrollment) relabel(ctx context.Context, hosts []*host) error {
	// Labels select standing work, so the operator first sees the effect of all changes together.
	ctx, err := e.api.Review(ctx, func(ctx context.Context) error {
		for _, h := range hosts {
			if err := targets.ProposeLabels(ctx, e.api, []fleet.NodeView{h.member}, h.labels.set, h.labels.remove); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, h := range hosts {
		if _, err := targets.ChangeLabels(ctx, e.api, h.member, h.labels.set, h.labels.remove); err != nil {
			h.Err = fmt.Errorf("it is a member, but its labels were not updated: %w", err)
			continue
		}
		h.relabeled = true
	}
	return nil
}
