package inventorydb

// An operator can accept the risk of a CVE for a limited time, on the hosts that have certain labels.
// This file finds the acceptances that apply to a query.

import (
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
)

// acceptance is a risk acceptance that has not ended.
type acceptance struct {
	*advisory.Acceptance
	hosts hostSet
}

// readAcceptances finds the CVEs whose risk an operator has accepted, and on which hosts.
func (x *exposure) readAcceptances(now time.Time) {
	x.acceptances = map[string]*acceptance{}
	if x.at != nil {
		return // the query is about a past day, to which today's acceptances do not apply
	}

	store := x.request.Store
	byLabels := map[string]hostSet{} // acceptances with the same labels share one set
	for _, d := range store.DefinitionsOfType(fleet.RiskAcceptanceType) {
		if d.Newest().Removed {
			continue
		}
		a, err := advisory.ParseAcceptance(store.DefinedContent(d.Newest().Content))
		if err != nil || !now.Before(a.End()) {
			continue // an unreadable or expired acceptance leaves the risk open
		}

		key := strings.Join(a.Labels, "\n")
		if byLabels[key] == nil {
			byLabels[key] = x.hostsCoveredBy(a)
		}
		x.acceptances[d.Name] = &acceptance{a, byLabels[key]}
	}
}

// hostsCoveredBy returns the hosts whose current labels match those of an acceptance.
func (x *exposure) hostsCoveredBy(a *advisory.Acceptance) hostSet {
	hosts := x.newSet()
	for i, h := range x.hosts {
		if n := x.request.Store.Node(h.id); n != nil && a.Covers(n.Labels) {
			hosts.add(i)
		}
	}
	return hosts
}
