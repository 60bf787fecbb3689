package console

// The list of hosts.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
)

var hostsRoutes = []Route{read("hosts.search", searchHosts)}

// A hostSearch selects and orders hosts. Its empty fields match all.
type hostSearch struct {
	Text   string // see targets.Search
	Status string // a PingStatus
	System string
	Only   string // a key of hostFilters

	Sort    string // a key of hostOrders; the default is "name"
	Reverse bool
	Page    int // from 0
}

type listedHost struct {
	fleet.NodeView
	hostRow
	Word string // selects only this host in a node set
}

type hostPage struct {
	Hosts  []listedHost
	Paging paging
	Total  int    // hosts that the caller can read
	Set    string // the matches as a node set; empty if that is too long for a link
	Notes  []string
	Shells shells

	// For each value of a filter, how many hosts would match if the user chose it.
	Statuses, Systems, Only map[string]int

	// If one of these is set, the rows lack the hosts' conditions.
	Pending bool     // they are still being read, so ask again
	Problem *problem `json:",omitempty"` // they cannot be read
}

// shells has the hosts on which the caller's roles do not allow a root shell.
type shells map[fleet.NodeID]shellAccess

type shellAccess struct {
	Allowed bool     // as another account
	Roles   []string // that allow more after an approval; those that allow root come first
}

func (c *caller) shellsOn(ctx context.Context, hosts []fleet.NodeView) (shells, error) {
	access, err := targets.AccessOf(ctx, c.api)
	limited := shells{}
	for _, n := range hosts {
		if allowed, roles := access.Shell(&n); !allowed || len(roles) > 0 {
			limited[n.InstanceId] = shellAccess{allowed, roles}
		}
	}
	return limited, err
}

func searchHosts(ctx context.Context, c *caller, req hostSearch) (hostPage, error) {
	if err := req.check(); err != nil {
		return hostPage{}, err
	}
	all, err := c.allHosts(ctx)
	if err != nil {
		return hostPage{}, err
	}
	found, notes, err := targets.Search(ctx, c.api, all, req.Text)
	if err != nil {
		return hostPage{}, err
	}

	p := hostPage{Total: len(all), Notes: notes}
	conditions, err := p.awaitConditions(ctx, c, req)
	if err != nil {
		return hostPage{}, err
	}

	rows := p.filter(found, conditions, req)
	req.sort(rows)
	words := hostWordsOf(all)
	p.Set = words.setOf(rows, len(all))

	shown, page := pageOf(rows, req.Page, pageSize)
	p.Paging = page
	p.Hosts = operator.Map(shown, func(row *hostRow) listedHost { return listedHost{*row.host, *row, words.of(row.host)} })
	p.Shells, err = c.shellsOn(ctx, operator.Map(shown, func(row *hostRow) fleet.NodeView { return *row.host }))
	return p, err
}

func (s hostSearch) check() error {
	if s.Only != "" && hostFilters[s.Only] == nil {
		return operator.UnknownValue("filter", s.Only, slices.Sorted(maps.Keys(hostFilters))...)
	}
	if s.Sort != "" && hostOrders[s.Sort] == nil {
		return operator.UnknownValue("order", s.Sort, slices.Sorted(maps.Keys(hostOrders))...)
	}
	return nil
}

// needsConditions reports whether the result would be wrong without the hosts' conditions.
func (s hostSearch) needsConditions() bool {
	sortsByCondition := !slices.Contains([]string{"", "name", "status"}, s.Sort)
	isDownload := s.Page == allPages
	return s.Only != "" || s.System != "" || sortsByCondition || isDownload
}

// conditionsPatience is how long the list waits for conditions that it does not need. In a large
// fleet, reading them takes about as long again as listing the hosts.
const conditionsPatience = 100 * time.Millisecond

// awaitConditions returns the hosts' conditions. If the search can do without them, it may instead
// set p.Pending or p.Problem.
func (p *hostPage) awaitConditions(ctx context.Context, c *caller, req hostSearch) (hostConditions, error) {
	if p.Total == 0 {
		return hostConditions{}, nil // the voters would deny a query
	}
	if req.needsConditions() {
		return c.allConditions(ctx)
	}

	brief, cancel := context.WithTimeout(ctx, conditionsPatience)
	defer cancel()
	conditions, err := c.allConditions(brief)
	if err != nil && brief.Err() != nil {
		p.Pending = true
	} else {
		p.Problem = problemOf(err)
	}
	return conditions, ctx.Err()
}

// filter returns the rows of the hosts that pass all filters, and sets the counts of p.
func (p *hostPage) filter(hosts []fleet.NodeView, conditions hostConditions, req hostSearch) (matches []*hostRow) {
	p.Statuses, p.Systems, p.Only = map[string]int{}, map[string]int{}, map[string]int{}

	rows := make([]hostRow, len(hosts))
	for i := range hosts {
		rows[i] = conditions.rowOf(&hosts[i])
		row := &rows[i]
		byStatus := req.Status == "" || row.host.PingStatus == req.Status
		bySystem := req.System == "" || row.System == req.System
		byOnly := req.Only == "" || hostFilters[req.Only](row)

		// The counts of one filter apply the two others.
		if bySystem && byOnly {
			p.Statuses[row.host.PingStatus]++
		}
		if byStatus && byOnly && row.System != "" {
			p.Systems[row.System]++
		}
		if byStatus && bySystem {
			p.countFilters(row)
		}

		if byStatus && bySystem && byOnly {
			matches = append(matches, row)
		}
	}
	return matches
}

func (p *hostPage) countFilters(row *hostRow) {
	for name, passes := range hostFilters {
		if passes(row) {
			p.Only[name]++
		}
	}
}

// sort orders rows that are sorted by name. Rows that are otherwise equal keep that order.
func (s hostSearch) sort(rows []*hostRow) {
	order := cmp.Or(s.Sort, "name")
	switch {
	case s.Reverse:
		slices.SortStableFunc(rows, func(a, b *hostRow) int { return hostOrders[order](b, a) })
	case order != "name":
		slices.SortStableFunc(rows, hostOrders[order])
	}
}

// hostWords has the names that several hosts share.
type hostWords map[string]bool

// hostWordsOf takes hosts that are sorted by name.
func hostWordsOf(all []fleet.NodeView) hostWords {
	shared := hostWords{}
	for i := 1; i < len(all); i++ {
		if all[i].Name == all[i-1].Name {
			shared[all[i].Name] = true
		}
	}
	return shared
}

// of returns the word that selects only this host in a node set: its name, or else its ID.
func (shared hostWords) of(n *fleet.NodeView) string {
	if n.Name == "" || shared[n.Name] {
		return string(n.InstanceId)
	}
	return n.Name
}

// setOf returns the node set of some of a fleet's hosts, or "" if that is too long for a link.
func (shared hostWords) setOf(rows []*hostRow, total int) string {
	if len(rows) == total {
		return "@*"
	}

	set := hostSetOf(operator.Map(rows, func(row *hostRow) string { return shared.of(row.host) }), maxSelectedSet)
	if set.Cut {
		return ""
	}
	return set.Set
}
