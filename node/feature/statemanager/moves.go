package statemanager

// An association runs again when a host that its templates list moves to another address. A host can
// move as often as it likes, so this file limits the runs that it causes. Its first move takes effect
// at once, and further ones wait for a pause. Those of other hosts do not wait for it.

import (
	"maps"
	"slices"
	"time"

	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/association"
)

const (
	moveMemory = time.Hour       // a move is repeated if the host's last one is more recent than this
	movePause  = 5 * time.Minute // how long after a run a repeated move can cause the next
)

// A listing follows the hosts that one association lists. It is not stored, so after an agent restart,
// each host has a first move again.
type listing struct {
	groups      []hosttemplate.Group
	fingerprint string
	movedAt     map[string]time.Time // by the host's name

	// damped is set while all changes since the start of the last run are repeated moves.
	damped bool
}

// followListingsLocked updates rec.listings. groups has the hosts that each association now lists.
func (rec *Reconciler) followListingsLocked(groups map[string][]hosttemplate.Group) {
	listings := map[string]listing{}
	for name, current := range groups {
		listings[name] = rec.listings[name].next(current, time.Now())
	}
	rec.listings = listings
}

// next returns the listing after the hosts have changed to groups.
func (l listing) next(groups []hosttemplate.Group, now time.Time) listing {
	next := listing{groups: groups, fingerprint: fingerprint(groups), movedAt: map[string]time.Time{}}
	maps.Copy(next.movedAt, l.movedAt)
	maps.DeleteFunc(next.movedAt, func(_ string, at time.Time) bool { return now.Sub(at) >= moveMemory })
	if !slices.EqualFunc(l.groups, groups, sameHosts) {
		return next
	}

	next.damped = l.damped
	for name := range movedHosts(l.groups, groups) {
		if _, repeated := next.movedAt[name]; !repeated {
			next.damped = false
		}
		next.movedAt[name] = now
	}
	return next
}

// sameHosts reports whether two groups are equal apart from addresses.
func sameHosts(a, b hosttemplate.Group) bool {
	sameName := func(x, y hosttemplate.Member) bool { return x.Name == y.Name }
	return slices.Equal(a.Selector, b.Selector) && slices.EqualFunc(a.Members, b.Members, sameName)
}

// movedHosts returns the names of the hosts whose addresses differ. The groups must have the same hosts.
func movedHosts(before, after []hosttemplate.Group) map[string]bool {
	moved := map[string]bool{}
	for i, group := range after {
		for j, member := range group.Members {
			if member.Address != before[i].Members[j].Address {
				moved[member.Name] = true
			}
		}
	}
	return moved
}

// startListingLocked notes that a run starts with the hosts that an association lists now, and
// returns their fingerprint.
func (rec *Reconciler) startListingLocked(name string) string {
	l := rec.listings[name]
	l.damped = true
	rec.listings[name] = l
	return l.fingerprint
}

// listedHosts returns the hosts that each job in a list has for its templates, by association.
func (rec *Reconciler) listedHosts(list *association.List) map[string][]hosttemplate.Group {
	all := map[string][]hosttemplate.Group{}
	for _, a := range list.Assignments {
		rec.mu.Lock()
		digest := rec.asRunLocked(&a).Job
		rec.mu.Unlock()

		if job, err := rec.files.job(digest); err == nil { // otherwise its run reports the error
			all[a.Name] = job.Groups
		}
	}
	return all
}
