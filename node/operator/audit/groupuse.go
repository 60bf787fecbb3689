package audit

// This file answers "who was root then" for access that no single line of the period shows: sessions
// that share a personal account's groups, background jobs, and sessions that began earlier.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

func groupUseSentence(r *fleet.AuditRecord) string {
	subject := "Another session"
	if r.Detail[fleet.DetailJobs] != "" {
		subject = "Background jobs"
	}
	verb := " could act"
	if r.Action == fleet.ActionEndGroupUse {
		verb = " could no longer act"
	}

	person := cmp.Or(word(Person(r)), "a former operator")
	delay := optional(", since ", word(r.Detail["Happened"]))
	return subject + " of " + person + verb + accountAndHosts(r) + approvalClause(r) + delay
}

// lookBack covers the longest session, and the interval at which hosts report background jobs again.
const lookBack = fleet.GroupUseRepeat + time.Hour

// maxEarlier limits the notes of OpenAtStart.
const maxEarlier = 20

// OpenAtStart describes the sessions and background jobs that were still open when the period of a
// search by account began. Their first lines are older, so the search itself omits them.
func OpenAtStart(ctx context.Context, api *client.Client, req fleet.ListAuditRequest) ([]string, error) {
	if len(req.Accounts) == 0 || req.Period.Since.IsZero() {
		return nil, nil
	}

	earlier := fleet.ListAuditRequest{
		Kinds:     []string{string(fleet.AuditSession)},
		Accounts:  req.Accounts,
		Hosts:     req.Hosts,
		Operators: req.Operators,
		Period:    fleet.AuditPeriod{Since: req.Period.Since.Add(-lookBack), Until: req.Period.Since},
	}
	open := openUses{}
	if _, err := List(ctx, api, earlier, open.add); err != nil {
		return nil, fmt.Errorf("look for sessions that began earlier: %w", err)
	}
	return open.notes(), nil
}

// openUses has the latest start line of each session and use of groups whose end it has not seen.
type openUses map[useKey]*fleet.AuditRecord

type useKey struct {
	session string

	// These are empty for the session itself.
	groups, approval, jobs string
}

func (open openUses) add(r *fleet.AuditRecord, _ []byte) error {
	session := useKey{session: r.Target}
	groupUse := useKey{r.Target, r.Detail["Groups"], r.Detail[fleet.DetailApprovalID], r.Detail[fleet.DetailJobs]}

	switch r.Action {
	case fleet.ActionStartSession:
		open[session] = r
	case fleet.ActionEndSession:
		delete(open, session)
	case fleet.ActionStartGroupUse:
		open[groupUse] = r
	case fleet.ActionEndGroupUse:
		delete(open, groupUse)
	}
	return nil
}

func (open openUses) notes() (notes []string) {
	lines := slices.SortedFunc(maps.Values(open), func(a, b *fleet.AuditRecord) int { return cmp.Compare(a.Seq, b.Seq) })
	for _, r := range lines[:min(len(lines), maxEarlier)] {
		notes = append(notes, fmt.Sprintf("still open when this period began, from %s: %s", word(r.Time), Sentence(r, nil)))
	}
	if more := len(lines) - maxEarlier; more > 0 {
		notes = append(notes, fmt.Sprintf("%d more were still open; to list them, start the period a day earlier", more))
	}
	return notes
}
