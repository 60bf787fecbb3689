package console

// Patch scans and plans, and the installation of a plan.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
)

// maxPatchRows limits each list in the result of a scan or plan.
const maxPatchRows = 1000

// patchOptions mean the same as the flags of "fleet patch install".
type patchOptions struct {
	Only, Baseline, AllowRemove, Reboot string
}

func (o patchOptions) parse() (patching.Options, error) {
	parsed := patching.Options{
		Only:        o.Only,
		Baseline:    o.Baseline,
		AllowRemove: o.AllowRemove,
		Reboot:      patching.RebootOptions[cmp.Or(o.Reboot, "if-needed")],
	}

	switch {
	case o.Only != "" && strings.Trim(o.Only, ", \t\r\n") == "":
		return parsed, operator.Usagef("--only requires at least one patch").
			WithHint("leave it empty to install everything that the baseline approves")
	case parsed.Reboot == "":
		return parsed, operator.Usagef("invalid --reboot %q: expected if-needed or never", o.Reboot)
	}
	return parsed, nil
}

// A patchEvent reports progress. The last one has the result.
type patchEvent struct {
	Hosts, Done, Failed int

	Result *patchResult `json:",omitempty"`
}

type patchResult struct {
	Sums    patching.Sums
	Patches []patchRow // absent from a plan
	Remarks []patchRemark
	Notes   []string
	Plan    *patchPlan `json:",omitempty"`
}

type patchRemark struct {
	Text  string
	Hosts hostSet
}

type patchPlan struct {
	Approval patching.Approval
	Hosts    string // all of Approval.Hosts, as a node set
	Canaries string
	Patches  int
	Phases   []patchPhase
	Steps    []patchStep
	Reboots  hostSet
	LeftOut  []patchRemark
}

type patchPhase struct {
	Name              string
	Hosts             hostSet
	AtOnce, MaxErrors int
}

type patchStep struct {
	patchspec.Step
	Hosts hostSet
}

// patchScan scans the selected hosts and sends progress events. The caller sends the result in
// the final event.
func (c *caller) patchScan(
	ctx context.Context, s selection, o patching.Options, event *patchEvent, send func(patchEvent) error,
) (*patching.Set, error) {
	hosts, err := c.resolve(ctx, s, policy.Request{})
	if err != nil {
		return nil, err
	}

	p := patching.NewSet(hosts.Nodes, time.Now())
	p.Selection = hosts
	p.Notes = slices.Clone(hosts.Notes)
	p.Scanned = func(h *patching.Host) {
		event.Done++
		if h.Status != "Success" {
			event.Failed++
		}
		_ = send(*event) // a closed page also ends ctx
	}

	reportTotal := func(hosts int) {
		event.Hosts = hosts
		_ = send(*event)
	}
	preview := o.Only != "" || o.Baseline != "" || o.AllowRemove != ""
	if err := p.Scan(ctx, c.api, o, preview, reportTotal); err != nil {
		return nil, err
	}

	r := &patchResult{Sums: p.Sums(), Notes: p.Notes}
	r.Remarks = limitPatchRows(r, "remarks", patchRemarks(p, (*patching.Host).Remarks))
	event.Result = r
	return p, nil
}

func scanPatches(ctx context.Context, c *caller, s selection, send func(patchEvent) error) error {
	var event patchEvent
	p, err := c.patchScan(ctx, s, patching.Options{}, &event, send)
	if err != nil {
		return err
	}
	event.Result.Patches = operator.Map(limitPatchRows(event.Result, "patches", p.Outstanding()), newPatchRow)
	return send(event)
}

type patchPlanRequest struct {
	Selection selection
	Options   patchOptions

	Canary, Concurrency, MaxErrors string
}

func planPatches(ctx context.Context, c *caller, req patchPlanRequest, send func(patchEvent) error) error {
	options, err := req.Options.parse()
	if err != nil {
		return err
	}
	limits, err := rollout.ParseOptions(cmp.Or(req.Canary, "1"), cmp.Or(req.Concurrency, "10%"), cmp.Or(req.MaxErrors, "0"))
	if err != nil {
		return err
	}
	if limits.CanarySets != nil { // a mistake is reported before the scan
		if _, err := targets.Expand(ctx, c.api, "canary", limits.CanarySets); err != nil {
			return err
		}
	}

	var event patchEvent
	p, err := c.patchScan(ctx, req.Selection, options, &event, send)
	if err != nil {
		return err
	}
	order, approval, err := p.Propose(ctx, c.api, limits)
	if err != nil {
		return err
	}

	r := event.Result
	for _, pattern := range p.Unmatched() {
		r.Notes = append(r.Notes, "--only "+pattern+" matches nothing: no installed package, update or advisory has that name")
	}

	r.Plan = &patchPlan{Approval: approval}
	// setOrder comes first, so that the steps omit the hosts that it leaves out.
	r.Plan.setOrder(p, order)
	r.Plan.setSteps(p, req.Options.Reboot != "never")
	r.Plan.Steps = limitPatchRows(r, "changes", r.Plan.Steps)
	r.Plan.LeftOut = limitPatchRows(r, "reasons to leave hosts out", r.Plan.LeftOut)
	r.Plan.Patches = len(p.Wanted())
	return send(event)
}

// setOrder fills in the rollout phases. Hosts that belong to no phase are removed from p and
// listed in plan.LeftOut.
func (plan *patchPlan) setOrder(p *patching.Set, order rollout.Plan) {
	out := &patching.Set{Hosts: maps.Clone(p.Hosts)}
	var all []string
	for _, phase := range order.Phases {
		names := rollout.Names(phase.Hosts)
		all = append(all, names...)
		if phase.Name == rollout.Canaries {
			plan.Canaries = nodeset.Fold(names)
		}
		plan.Phases = append(plan.Phases, patchPhase{phase.Name, foldPatchHosts(names), phase.AtOnce, phase.MaxErrors})
		for _, h := range phase.Hosts {
			delete(out.Hosts, h.ID)
		}
	}
	plan.Hosts = nodeset.Fold(all)

	maps.DeleteFunc(p.Hosts, func(id fleet.NodeID, _ *patching.Host) bool { return out.Hosts[id] != nil })
	plan.LeftOut = patchRemarks(out, func(h *patching.Host) []string {
		if h.Reviewable() || h.Status == "" {
			return []string{"offline"}
		}
		return []string{"the scan failed: " + cmp.Or(h.Reason, h.Doubt(), h.Status)}
	})
}

func (plan *patchPlan) setSteps(p *patching.Set, mayReboot bool) {
	var reboots []string
	by := groupPatchHosts(p, func(h *patching.Host) []patchspec.Step {
		steps := patching.Steps(h.Report, mayReboot)
		if slices.ContainsFunc(steps, func(s patchspec.Step) bool { return s.Action == patching.Reboot }) {
			reboots = append(reboots, h.Name)
		}
		return steps
	})
	for step, names := range by {
		plan.Steps = append(plan.Steps, patchStep{step, foldPatchHosts(names)})
	}

	// List the most disruptive changes first, so that truncation does not hide them.
	order := []string{patching.Reboot, patchspec.Remove, patchspec.Downgrade, patching.Repair, patching.Skip, patchspec.Add, patchspec.Upgrade}
	slices.SortFunc(plan.Steps, func(a, b patchStep) int {
		return cmp.Or(
			slices.Index(order, a.Action)-slices.Index(order, b.Action),
			strings.Compare(a.Name, b.Name),
			strings.Compare(a.From, b.From),
			strings.Compare(a.To, b.To),
			strings.Compare(a.Reason, b.Reason),
		)
	})
	plan.Reboots = foldPatchHosts(reboots)
}

// groupPatchHosts returns the names of the hosts that have each value.
func groupPatchHosts[T comparable](p *patching.Set, values func(*patching.Host) []T) map[T][]string {
	by := map[T][]string{}
	for _, h := range p.Sorted() {
		for _, v := range values(h) {
			by[v] = append(by[v], h.Name)
		}
	}
	return by
}

func patchRemarks(p *patching.Set, texts func(*patching.Host) []string) []patchRemark {
	by := groupPatchHosts(p, texts)
	return operator.Map(slices.Sorted(maps.Keys(by)), func(text string) patchRemark {
		return patchRemark{Text: text, Hosts: foldPatchHosts(by[text])}
	})
}

func limitPatchRows[T any](r *patchResult, what string, rows []T) []T {
	if len(rows) > maxPatchRows {
		note := fmt.Sprintf("only the first %d of %d %s are shown; select fewer hosts to see all", maxPatchRows, len(rows), what)
		r.Notes = append(r.Notes, note)
	}
	return first(rows, maxPatchRows)
}

type patchInstallRequest struct {
	Approval     patching.Approval
	Options      patchOptions
	WatchSeconds uint16 // 0 is the default
}

type patchStarted struct {
	ID    string
	Notes []string
}

func installPatches(ctx context.Context, c *caller, req patchInstallRequest) (patchStarted, error) {
	options, err := req.Options.parse()
	if err != nil {
		return patchStarted{}, err
	}
	id, notes, err := req.Approval.Start(ctx, c.api, options, time.Duration(req.WatchSeconds)*time.Second)
	return patchStarted{id, notes}, err
}
