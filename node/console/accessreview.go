package console

// The access review: who can run what, as which account, on which hosts, and why.

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/audit"
	"fleet/node/operator/targets"
)

// maxReviewSet limits the characters of a row's node set on the page. A download has all of them.
const maxReviewSet = 300

type reviewSearch struct {
	textSearch
	HostSearch string // see targets.Search
	Account    string // empty is any

	Since, Until string // as typed; both are empty for the present
}

type reviewRow struct {
	fleet.HostAccess // without a host
	Hosts            hostSet
}

type reviewPage struct {
	Rows     []reviewRow
	Paging   paging
	Reviewed hostSet // the hosts that match the search
	Notes    []string

	Past *fleet.ListPastAccessResult `json:",omitempty"`
}

func reviewAccess(ctx context.Context, c *caller, req reviewSearch) (reviewPage, error) {
	if err := c.checkCanReadPeople(ctx); err != nil {
		return reviewPage{}, err
	}

	// The cached list of hosts could lack one that has just joined.
	all, err := targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{})
	if err != nil {
		return reviewPage{}, err
	}
	hosts, notes, err := targets.Search(ctx, c.api, all, req.HostSearch)
	if err != nil {
		return reviewPage{}, err
	}

	var ways []access.Way
	var past *fleet.ListPastAccessResult
	if req.Since == "" && req.Until == "" {
		ways, err = access.Ways(ctx, c.api, targets.IDs(hosts), strings.TrimSpace(req.Account))
	} else {
		ways, past, err = pastWays(ctx, c, req, hosts)
	}
	if err != nil {
		return reviewPage{}, err
	}
	ways = slices.DeleteFunc(ways, func(way access.Way) bool { return !req.matches(way.Access.Who, way.Access.User, way.Access.How) })
	shown, page := pageOf(ways, req.Page, pageSize)

	maxSet := maxReviewSet
	if req.Page == allPages {
		maxSet = math.MaxInt
	}
	rows := operator.Map(shown, func(way access.Way) reviewRow {
		return reviewRow{HostAccess: way.Access, Hosts: hostSetOf(way.Hosts, maxSet)}
	})

	reviewed := hostSetOf(targets.Names(hosts), maxSetInURL)
	return reviewPage{Rows: rows, Paging: page, Reviewed: reviewed, Notes: notes, Past: past}, nil
}

// pastWays reviews the period of a search. matching are the current hosts that match it.
func pastWays(ctx context.Context, c *caller, search reviewSearch, matching []fleet.NodeView) ([]access.Way, *fleet.ListPastAccessResult, error) {
	period, err := search.period(now(ctx))
	if err != nil {
		return nil, nil, err
	}
	req := fleet.ListPastAccessRequest{Period: period, Account: strings.TrimSpace(search.Account)}

	switch text := strings.TrimSpace(search.HostSearch); {
	case text == "": // all hosts, also the removed ones
	case len(matching) == 0:
		req.Nodes = []string{text} // it may name a removed host
	default:
		req.Nodes = targets.IDs(matching)
	}
	return access.PastWays(ctx, c.api, req)
}

func (s reviewSearch) period(now time.Time) (fleet.AuditPeriod, error) {
	switch s.Since {
	case "":
		return fleet.AuditPeriod{}, operator.Usagef("enter the start of the period too")
	case s.Until:
		return access.ParseAt(s.Since, now)
	}
	return audit.ParsePeriod(s.Since, s.Until, now)
}
