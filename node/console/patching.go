package console

// The stored patch status, by host and by patch.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
)

var patchRoutes = []Route{
	read("patch.overview", summarizePatches),
	read("patch.baselines", listBaselines),
	read("patch.hosts", listPatchHosts),
	read("patch.missing", listMissingPatches),
	read("patch.host", showPatchHost),
	read("patch.commands", listPatchCommands),
	read("patch.changes", listPatchChanges),
	read("patch.rollouts", listPatchRollouts),
	stream("patch.scan", scanPatches),
	stream("patch.plan", planPatches),
	action("patch.install", installPatches),
	read("patch.rollout", showPatchRollout),
	action("patch.stop", stopPatchRollout),
}

func foldPatchHosts(names []string) hostSet { return hostSetOf(names, maxSetInURL) }

type patchSearch struct {
	Text       string // hosts as for targets.Search, or part of a package's name or of an advisory
	Verdict    string // empty is any
	MaxAgeDays uint16
	Page       int
}

// load reads the stored patch status of nodes. If brief is set, it omits the lists of patches.
func (s patchSearch) load(ctx context.Context, c *caller, nodes []fleet.NodeView, brief bool) (*patching.Set, error) {
	p := patching.NewSet(nodes, time.Now())
	p.Brief = brief
	if len(nodes) == 0 {
		return p, nil
	}

	maxAge := patching.MaxAge{
		Duration: time.Duration(s.MaxAgeDays) * 24 * time.Hour,
		Text:     fmt.Sprintf("%dd", s.MaxAgeDays),
	}
	return p, p.Load(ctx, c.api, maxAge)
}

// loadWithPatches is load, including the lists of patches.
func (s patchSearch) loadWithPatches(ctx context.Context, c *caller, nodes []fleet.NodeView) (*patching.Set, error) {
	const brief = false
	return s.load(ctx, c, nodes, brief)
}

type patchHost struct {
	ID       fleet.NodeID
	Name     string
	Verdict  string
	Remarks  []string
	Evidence *patchEvidence `json:",omitempty"` // absent if no scan has finished
}

type patchEvidence struct {
	System, Baseline string
	Scanned          int64
	Counts           map[string]int // by patch state
	Critical         int
	Reboot, Restart  bool
}

func newPatchHost(h *patching.Host) patchHost {
	row := patchHost{ID: h.InstanceId, Name: h.Name, Verdict: h.Verdict(), Remarks: h.Remarks()}
	if r := h.Report; r != nil && r.Product != "" {
		row.Evidence = &patchEvidence{
			System:   r.Product,
			Baseline: r.Baseline,
			Scanned:  r.Ended.Unix(),
			Counts:   map[string]int{},
			Critical: patching.CountCritical(r),
			Reboot:   len(r.Reboot) > 0,
			Restart:  len(r.Restart) > 0,
		}
		for state, n := range r.Counts {
			row.Evidence.Counts[string(state)] = n
		}
	}
	return row
}

type patchHostPage struct {
	Hosts    []patchHost
	Paging   paging
	Readable int            // hosts that the caller can read
	Verdicts map[string]int // counts by verdict of the hosts that match Text
	Matches  hostSet
	Notes    []string
}

func listPatchHosts(ctx context.Context, c *caller, req patchSearch) (page patchHostPage, _ error) {
	all, err := c.allHosts(ctx)
	if err != nil {
		return page, err
	}
	found, notes, err := targets.Search(ctx, c.api, all, req.Text)
	if err != nil {
		return page, err
	}

	// Verdicts are needed for all matches, but patches only for the hosts on one page.
	brief := len(found) > pageSize
	status, err := req.load(ctx, c, found, brief)
	if err != nil {
		return page, err
	}

	page = patchHostPage{Readable: len(all), Verdicts: map[string]int{}, Notes: notes}
	for _, n := range found {
		verdict := status.Hosts[n.InstanceId].Verdict()
		page.Verdicts[verdict]++
	}
	if req.Verdict != "" {
		found = slices.DeleteFunc(found, func(n fleet.NodeView) bool {
			return status.Hosts[n.InstanceId].Verdict() != req.Verdict
		})
	}
	page.Matches = foldPatchHosts(targets.Names(found))

	found, page.Paging = pageOf(found, req.Page, pageSize)
	if status.Brief {
		status, err = req.loadWithPatches(ctx, c, found)
		if err != nil {
			return page, err
		}
	}

	page.Hosts = operator.Map(found, func(n fleet.NodeView) patchHost {
		return newPatchHost(status.Hosts[n.InstanceId])
	})
	return page, nil
}

// A patchRow is a patch with the hosts on which it has the same state.
type patchRow struct {
	Name, Installed, Offered, Replacement   string // Installed is that of the first host
	State, Classification, Severity, Reason string
	Critical                                bool
	Since                                   int64 `json:",omitempty"`
	IDs                                     []string
	Hosts                                   hostSet
}

func newPatchRow(m *patching.Missing) patchRow {
	return patchRow{
		Name:           m.Name,
		Installed:      m.Version,
		Offered:        m.Offered,
		Replacement:    m.Replacement,
		State:          string(m.State),
		Classification: m.Classification,
		Severity:       m.Severity,
		Reason:         m.Reason,
		Critical:       m.Critical(),
		Since:          max(0, m.Since.Unix()),
		IDs:            m.IDs,
		Hosts:          foldPatchHosts(m.Hosts),
	}
}

type patchRowPage struct {
	Patches []patchRow
	Paging  paging
	Sums    patching.Sums
}

func listMissingPatches(ctx context.Context, c *caller, req patchSearch) (patchRowPage, error) {
	all, err := c.allHosts(ctx)
	if err != nil {
		return patchRowPage{}, err
	}
	p, err := req.loadWithPatches(ctx, c, all)
	if err != nil {
		return patchRowPage{}, err
	}

	words := strings.Fields(strings.ToLower(req.Text))
	found := slices.DeleteFunc(p.Outstanding(), func(m *patching.Missing) bool {
		return !patchMatchesAll(m, words)
	})
	shown, page := pageOf(found, req.Page, pageSize)
	return patchRowPage{Patches: operator.Map(shown, newPatchRow), Paging: page, Sums: p.Sums()}, nil
}

// patchMatchesAll reports whether each of the lowercase words occurs in a patch's name or advisory IDs.
func patchMatchesAll(m *patching.Missing, words []string) bool {
	text := strings.ToLower(m.Name + " " + strings.Join(m.IDs, " "))
	for _, word := range words {
		if !strings.Contains(text, word) {
			return false
		}
	}
	return true
}

type patchHostRequest struct{ Host string }

type patchHostDetail struct {
	Host    patchHost
	Patches []patchRow
	Trouble *patchGroup `json:",omitempty"` // the most urgent reason why it is not compliant
}

func showPatchHost(ctx context.Context, c *caller, req patchHostRequest) (patchHostDetail, error) {
	const omitLiveStatus = true
	node, err := targets.One(ctx, c.api, req.Host, omitLiveStatus)
	if err != nil {
		return patchHostDetail{}, err
	}
	status, err := patchSearch{}.loadWithPatches(ctx, c, []fleet.NodeView{*node})
	if err != nil {
		return patchHostDetail{}, err
	}

	host := status.Hosts[node.InstanceId]
	detail := patchHostDetail{Host: newPatchHost(host), Patches: operator.Map(status.Listed(), newPatchRow)}
	if host.Verdict() != patching.Compliant {
		detail.Trouble = new(patchGroupOf(host.Trouble(), status.AsOf()))
	}
	return detail, nil
}
