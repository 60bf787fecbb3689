package review

// This file finds who could act during a past period, and what their roles allowed at each moment.

import (
	"context"
	"iter"
	"maps"
	"reflect"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// A tenure is a period in which one holder had the same ways.
type tenure struct {
	period
	ways []way
}

// A holderAt returns an operator, lease or group as it was at a time, or nil if it could not act.
type holderAt func(stamp int64) *holder

func newHolder(o *fleet.Operator, row fleet.HostAccess) *holder {
	return &holder{Operator: o, may: policy.Of(o), row: row}
}

// tenures returns the tenures of everyone who could act during the period.
func (h *History) tenures(ctx context.Context) ([]tenure, error) {
	changes := h.changeTimes()
	all := []tenure{{h.period, []way{rootKeyWay()}}}
	add := func(life period, holder holderAt) {
		if ctx.Err() == nil {
			all = append(all, h.tenuresOf(life.within(h.period).splitAt(changes), holder)...)
		}
	}

	for o, life := range h.operators() {
		if !o.Service() {
			add(life, h.operatorAt(o))
		}
	}
	for _, l := range h.leases.all {
		for life, holder := range h.leaseHolders(l) {
			add(life, holder)
		}
	}
	for _, provider := range slices.Sorted(maps.Keys(h.providers)) {
		for life, holder := range h.groupHolders(provider) {
			add(life, holder)
		}
	}
	return all, ctx.Err()
}

// tenuresOf evaluates a holder once in each of the consecutive parts of their life.
func (h *History) tenuresOf(parts []period, holderAt holderAt) (all []tenure) {
	var previous *holder
	for _, part := range parts {
		lastMoment := part.to - 1
		current := holderAt(lastMoment)
		if current == nil || current.Over(part.from) {
			previous = nil
			continue
		}
		if current.Until != 0 {
			part.to = min(part.to, current.Until)
		}

		// Most changes concern someone else.
		if previous != nil && previous.row.How == current.row.How && reflect.DeepEqual(previous.Operator, current.Operator) {
			all[len(all)-1].to = part.to
			continue
		}

		access := &Access{view: h.store.View, at: lastMoment}
		access.addGrants(current)
		all = append(all, tenure{part, access.ways})
		previous = current
	}
	return all
}

// changeTimes returns when a role, an operator, a provider or the voters changed, in order. Each can affect
// others: a lease, for example, is suspended while its issuer lacks one of its permissions.
func (h *History) changeTimes() (times []int64) {
	for _, role := range h.store.Roles() {
		for _, version := range role.Versions {
			times = append(times, version.Stamp)
		}
	}
	for o, life := range h.operators() {
		times = append(times, life.from, life.to)
		for _, earlier := range o.Past {
			times = append(times, earlier.Changed)
		}
	}
	for _, versions := range h.providers {
		for _, version := range versions {
			times = append(times, version.at)
		}
	}
	for _, change := range h.voterChanges {
		times = append(times, change.at)
	}

	slices.Sort(times)
	return times
}

// operators yields the current and former operators and service accounts, and when each existed.
func (h *History) operators() iter.Seq2[*fleet.Operator, period] {
	return func(yield func(*fleet.Operator, period) bool) {
		for _, o := range h.store.Operators() {
			if !yield(o, period{o.Created, never}) {
				return
			}
		}
		for _, former := range h.store.FormerOperators() {
			if !yield(&former.Operator, period{former.Created, former.Ended}) {
				return
			}
		}
	}
}

func (h *History) operatorAt(o *fleet.Operator) holderAt {
	return func(stamp int64) *holder {
		was, err := h.store.PrincipalAt(o.Name, o.Keys[0].ID(), stamp)
		if err != nil {
			return nil // the key did not work then
		}
		return newHolder(was, operatorRow(was))
	}
}

// groupHolders yields the groups of each version of a provider, and when that version applied.
func (h *History) groupHolders(provider string) iter.Seq2[period, holderAt] {
	return func(yield func(period, holderAt) bool) {
		versions := h.providers[provider]
		for i, version := range versions {
			if version.config == nil {
				continue
			}
			for _, mapping := range version.config.Groups {
				member := func(stamp int64) *holder {
					g := groupAt(h.store.View, provider, mapping, stamp)
					return newHolder(g.Member, g.row())
				}
				if !yield(lifeOf(versions, i), member) {
					return
				}
			}
		}
	}
}
