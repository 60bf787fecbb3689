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

// maxEarlier limits the notes of OmittedAccess.
const maxEarlier = 20

// OmittedAccess describes the sessions and background jobs that overlap the period of a search by
// account, but whose first lines are outside it: they began earlier, or a host reported them late.
func OmittedAccess(ctx context.Context, api *client.Client, req fleet.ListAuditRequest) ([]string, error) {
	if len(req.Accounts) == 0 {
		return nil, nil
	}
	late, err := reportedLate(ctx, api, req)
	if err != nil || req.Period.Since.IsZero() {
		return late, err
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
	return append(open.notes(), late...), nil
}

// reportedLate describes the uses of groups that overlap the period of a search, but that a host
// reported only afterward, for example because its agent was stopped.
func reportedLate(ctx context.Context, api *client.Client, req fleet.ListAuditRequest) ([]string, error) {
	if req.Period.Until.IsZero() {
		return nil, nil
	}

	later := fleet.ListAuditRequest{
		Actions:   []string{fleet.ActionStartGroupUse, fleet.ActionEndGroupUse},
		Accounts:  req.Accounts,
		Hosts:     req.Hosts,
		Operators: req.Operators,
		Period:    fleet.AuditPeriod{Since: req.Period.Until},
	}
	late := lateUses{period: req.Period, open: openUses{}}
	if _, err := List(ctx, api, later, late.add); err != nil {
		return nil, fmt.Errorf("look for late reports: %w", err)
	}
	return late.open.describe("open in this period, but reported at"), nil
}

// lateUses has the late start lines of the uses that began before a period ended, and did not end before it began.
type lateUses struct {
	period fleet.AuditPeriod
	open   openUses
}

func (late lateUses) add(r *fleet.AuditRecord, line []byte) error {
	limit := late.period.Until
	if r.Action == fleet.ActionEndGroupUse {
		limit = late.period.Since
	}

	happened, err := time.Parse(fleet.AuditTimeLayout, r.Detail["Happened"])
	if wasLate := err == nil; wasLate && happened.Before(limit) {
		return late.open.add(r, line)
	}
	return nil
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

func (open openUses) notes() []string {
	return open.describe("still open when this period began, from")
}

// describe returns a note for each line, which starts with a label and the line's time.
func (open openUses) describe(label string) (notes []string) {
	lines := slices.SortedFunc(maps.Values(open), func(a, b *fleet.AuditRecord) int { return cmp.Compare(a.Seq, b.Seq) })
	for _, r := range lines[:min(len(lines), maxEarlier)] {
		notes = append(notes, fmt.Sprintf("%s %s: %s", label, word(r.Time), Sentence(r, nil)))
	}
	if more := len(lines) - maxEarlier; more > 0 {
		notes = append(notes, fmt.Sprintf("%d more were open; to list them, search a longer period", more))
	}
	return notes
}
