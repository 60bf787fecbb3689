package review

// A review of a past period needs no state of its own. The replicated state keeps every operator, role
// and host that ever existed. It does not keep ended leases, earlier labels, earlier voters or removed
// identity providers, so those are read from the audit trail.
//
// Times are in Unix nanoseconds.

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// never ends a period that is still open.
const never int64 = math.MaxInt64

// A period includes from, and excludes to.
type period struct{ from, to int64 }

func (p period) isEmpty() bool { return p.from >= p.to }

func (p period) within(other period) period {
	return period{max(p.from, other.from), min(p.to, other.to)}
}

func (p period) overlaps(other period) bool { return !p.within(other).isEmpty() }

// splitAt cuts a period at each of the sorted times that is inside it.
func (p period) splitAt(times []int64) (parts []period) {
	first, _ := slices.BinarySearch(times, p.from)
	for _, t := range times[first:] {
		if t >= p.to {
			break
		}
		if t > p.from {
			parts = append(parts, period{p.from, t})
			p.from = t
		}
	}
	if !p.isEmpty() {
		parts = append(parts, p)
	}
	return parts
}

// The actions of the audit lines that change who can reach a host.
var (
	actionCreateLease    = entry.KindCreateLease.Operation()
	actionRevokeLease    = entry.KindRevokeLease.Operation()
	actionAddLabels      = entry.KindAddTags.Operation()
	actionRemoveLabels   = entry.KindRemoveTags.Operation()
	actionDefineProvider = entry.DefineOperation + fleet.ProviderType
)

// HistorySearch selects the lines that History.Add needs. It covers the whole trail, because a label can
// be years old, and only later lines show that a host's current labels differ from those it had.
func HistorySearch() *fleet.ListAuditRequest {
	return &fleet.ListAuditRequest{Actions: []string{
		fleet.ActionStartAudit, fleet.ActionLogin, actionCreateLease, actionRevokeLease, actionAddLabels, actionRemoveLabels,
		actionDefineProvider, fleet.ActionChangeTrust, fleet.ActionRestore, fleet.ActionRecover,
		fleet.ActionStartSession, fleet.ActionEndSession,
	}}
}

// History reviews who could reach some hosts at any time in a period. Call Add with the lines of
// HistorySearch, and then Review.
type History struct {
	store  *state.Store
	period period
	hosts  []*fleet.Node

	start   int64 // when the trail starts
	trimmed bool  // it had earlier lines

	lastTrueTime int64 // see correctTime

	leases       leaseHistory
	providers    map[string][]providerVersion   // oldest first
	labelChanges map[fleet.NodeID][]labelChange // oldest first; it has a key for each of hosts
	voterChanges []voterChange                  // oldest first
	sessions     sessionHistory

	gaps []fleet.Warning
}

// NewHistory starts the review of a period that has ended.
func NewHistory(store *state.Store, req *fleet.ListPastAccessRequest) (*History, error) {
	hosts, err := findHosts(store.View, req.Nodes)
	if err != nil {
		return nil, err
	}

	h := &History{
		store:        store,
		period:       period{req.Period.Since.UnixNano(), req.Period.Until.UnixNano()},
		hosts:        hosts,
		leases:       newLeaseHistory(),
		providers:    map[string][]providerVersion{},
		labelChanges: map[fleet.NodeID][]labelChange{},
		sessions:     sessionHistory{},
	}
	for _, n := range hosts {
		h.labelChanges[n.ID] = nil
	}
	return h, nil
}

// Add reads the next line of the trail.
func (h *History) Add(r *fleet.AuditRecord) error {
	// A line with a voter is that voter's own report, such as a denial, and has changed nothing.
	if r.Voter != "" {
		return nil
	}
	at, err := parseLineTime(r.Time)
	if err != nil {
		return fmt.Errorf("audit line %d: %w", r.Seq, err)
	}
	at = h.correctTime(r, at)

	switch r.Action {
	case fleet.ActionStartAudit:
		h.start = at
	case fleet.ActionLogin:
		err = h.addLogin(r, at)
	case actionCreateLease:
		err = h.addLease(r, at)
	case actionRevokeLease:
		err = h.addRevocation(r, at)
	case actionAddLabels, actionRemoveLabels:
		err = h.addLabelChange(r, at)
	case actionDefineProvider:
		h.addProviderVersion(r, at)
	case fleet.ActionStartSession:
		h.addSessionStart(r, at)
	case fleet.ActionEndSession:
		h.addSessionEnd(r, at)
	case fleet.ActionChangeTrust:
		h.addVoterChange(r, at)
	case fleet.ActionRestore, fleet.ActionRecover:
		h.addVoterChange(r, at)
		err = h.addRecovery(r, at)
	}

	// The trail cuts a very long request short.
	if err != nil {
		h.addGap("line %d of the audit trail (%s at %s) is incomplete, and is ignored", r.Seq, r.Action, formatTime(at))
	}

	if len(h.leases.all) > maxPastLeases {
		return fleet.Errorf(fleet.TooLarge, "the period has more than %d logins and leases", maxPastLeases).
			WithHint("review a shorter period")
	}
	return nil
}

// correctTime returns the time of a reset for a line that was written while fleet time was ahead, and
// otherwise at. Such a line's true time is unknown, which is a gap in a period that may include it.
func (h *History) correctTime(r *fleet.AuditRecord, at int64) int64 {
	reset := h.store.TimeResets().LineTime(r.Seq, time.Unix(0, at)).UnixNano()
	if reset == at {
		h.lastTrueTime = at
		return at
	}

	if h.lastTrueTime < reset && h.period.from <= reset && h.lastTrueTime < h.period.to {
		h.addGap("fleet time was ahead until %s, so the times of earlier changes are unknown, from line %d of the audit trail", formatTime(reset), r.Seq)
	}
	h.lastTrueTime = reset
	return reset + int64(time.Millisecond) - 1 // as in parseLineTime
}

// parseLineTime returns the end of a line's millisecond. The state has exact times, and a lease must not
// seem older than the role or the operator that was created just before it.
func parseLineTime(text string) (int64, error) {
	t, err := time.Parse(fleet.AuditTimeLayout, text)
	return t.Add(time.Millisecond - 1).UnixNano(), err
}

func formatTime(stamp int64) string { return time.Unix(0, stamp).UTC().Format(time.RFC3339) }

// addRecovery notes the changes that a restore has undone. It reuses the numbers of their lines, so the
// trail itself shows no gap.
func (h *History) addRecovery(r *fleet.AuditRecord, at int64) error {
	lastChange, err := parseLineTime(r.Detail["LastChange"])
	if err != nil {
		return err
	}
	if h.period.overlaps(period{lastChange, at}) {
		h.addGap("the fleet was restored or recovered at %s, so access that was given or revoked since %s may be missing",
			formatTime(at), formatTime(lastChange))
	}
	return nil
}

// maxGaps keeps the result of a review small. One gap is enough to doubt it.
const maxGaps = 20

func (h *History) addGap(format string, args ...any) {
	if len(h.gaps) < maxGaps {
		h.gaps = append(h.gaps, fleet.Warning{Message: fmt.Sprintf(format, args...)})
	}
}

// Review calls each with the rows of one host after another. search is the result of HistorySearch. An
// empty account matches all.
func (h *History) Review(ctx context.Context, search *fleet.ListAuditResult, account string,
	each func(*fleet.HostAccess) error) (*fleet.ListPastAccessResult, error) {
	if err := h.checkTrail(search); err != nil {
		return nil, err
	}
	h.addStoredLeases()
	h.addStoredProviders()
	h.addFirstVoters()

	tenures, err := h.tenures(ctx)
	if err != nil {
		return nil, err
	}

	filter := newAccountFilter(account)
	for _, t := range tenures {
		filter.addOwners(h.store.View, t.ways)
	}

	result := new(fleet.ListPastAccessResult)
	sessions := h.sessions.byHost(account)
	var unsureLabels []string
	for _, n := range h.hosts {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		states, sure := h.statesOf(n)
		if len(states) == 0 {
			continue // it was not in the fleet
		}

		result.Hosts++
		if !sure {
			unsureLabels = append(unsureLabels, n.Name)
		}
		rows := h.rowsOf(states, tenures, filter)
		for i := range rows {
			if err := each(&rows[i]); err != nil {
				return nil, err
			}
		}
		for _, s := range sessions[n.ID] {
			h.checkSession(s, n.Name, rows)
		}
	}

	if len(unsureLabels) > 0 {
		h.addGap("the audit trail does not show which labels %.400s had then, so the last known ones are assumed",
			nodeset.Fold(unsureLabels))
	}
	result.Period = fleet.AuditPeriod{Since: time.Unix(0, h.period.from).UTC(), Until: time.Unix(0, h.period.to).UTC()}
	result.Gaps = h.gaps
	return result, nil
}

// checkTrail reports what the trail lacks, and shortens the period to the part that it covers.
//
// A trail that still has its first line covers everything, even if the fleet is older. Roles, leases and
// logins arrived in the same feature level, and labels matter only to roles.
func (h *History) checkTrail(search *fleet.ListAuditResult) error {
	if search.MissingLines > 0 || search.Damaged != 0 {
		h.gaps = slices.Insert(h.gaps, 0, fleet.Warning{
			Message: "the audit trail on " + search.Voter + " has missing or damaged lines, so this review may be wrong",
			Remedy:  "check the trail with: fleet audit verify",
		})
	}
	if search.Oldest == "" {
		return nil
	}

	start, err := parseLineTime(search.Oldest)
	if err != nil {
		return fmt.Errorf("start of the audit trail: %w", err)
	}
	h.start = start
	h.trimmed = true

	if h.period.to <= start {
		return fleet.Errorf(fleet.NotFound, "access at that time is unknown: the audit trail starts at %s", formatTime(start))
	}
	if h.period.from < start {
		h.period.from = start
		h.addGap("access before %s is unknown, because the audit trail starts then", formatTime(start))
	}
	if h.period.from < start+int64(entry.MaxLeaseLife) {
		h.addGap("logins and temporary credentials that were issued before the audit trail starts (%s) may be missing", formatTime(start))
	}
	return nil
}

// rowsOf returns the rows of one host, by name and time. Access that continued without a break has one row.
func (h *History) rowsOf(states []hostState, tenures []tenure, account accountFilter) (rows []fleet.HostAccess) {
	type span struct {
		period
		way *way
	}
	var spans []span
	for _, s := range states {
		for _, t := range tenures {
			if !t.overlaps(s.period) {
				continue
			}
			for _, w := range waysTo(t.ways, s.host, account) {
				spans = append(spans, span{t.within(s.period), w})
			}
		}
	}
	slices.SortStableFunc(spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })

	var joined []span
	latest := map[rowKey]int{} // index in joined
	for _, s := range spans {
		key := s.way.key()
		if i, seen := latest[key]; seen && s.from <= joined[i].to {
			joined[i].to = max(joined[i].to, s.to)
			continue
		}
		latest[key] = len(joined)
		joined = append(joined, s)
	}

	for _, s := range joined {
		row := s.way.row
		row.InstanceId = states[0].host.ID
		row.Host = states[0].host.Name
		if s.from > h.period.from {
			row.From = fleet.InstantOf(s.from)
		}
		if s.to < h.period.to {
			row.Until = fleet.InstantOf(s.to)
		}
		rows = append(rows, row)
	}
	slices.SortStableFunc(rows, func(a, b fleet.HostAccess) int { return cmp.Compare(a.Who, b.Who) })
	return rows
}
