package console

// The routes with which the page patches hosts:
//
//   - scanPatches lists the patches that hosts are missing.
//   - planPatches also scans, and returns a plan for review: the changes (steps), and the groups of
//     hosts that get them in turn (phases), starting with the canaries.
//   - installPatches starts the rollout, from the Approval of the plan that the operator reviewed.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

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

	onlyIsBlank := o.Only != "" && strings.Trim(o.Only, ", \t\r\n") == "" // such as ", "
	switch {
	case onlyIsBlank:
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

// patchScan scans the selected hosts and sends progress events. It returns the scanned hosts and the
// last event, whose Result the caller completes before sending it.
func (c *caller) patchScan(
	ctx context.Context, selected selection, options patching.Options, send func(patchEvent) error,
) (*patching.Set, patchEvent, error) {
	hosts, err := c.resolve(ctx, selected, policy.Request{})
	if err != nil {
		return nil, patchEvent{}, err
	}

	progress := &patchScanProgress{send: send}
	scan := patching.NewSet(hosts.Nodes, time.Now())
	scan.Selection = hosts
	scan.Notes = slices.Clone(hosts.Notes)
	scan.Scanned = progress.addHost

	// A scan normally updates the hosts' stored patch status. These options change which patches
	// count, so such a scan is only a preview, which stores nothing.
	preview := options.Only != "" || options.Baseline != "" || options.AllowRemove != ""
	if err := scan.Scan(ctx, c.api, options, preview, progress.setTotal); err != nil {
		return nil, patchEvent{}, err
	}

	last := progress.counts
	last.Result = &patchResult{Sums: scan.Sums(), Notes: scan.Notes}
	remarks := patchRemarks(scan, (*patching.Host).Remarks)
	last.Result.Remarks = limitPatchRows(last.Result, "remarks", remarks)
	return scan, last, nil
}

// patchScanProgress sends the counts of a scan whenever they change. It ignores errors from send,
// because closing the page also cancels the scan.
type patchScanProgress struct {
	counts patchEvent
	send   func(patchEvent) error
}

func (p *patchScanProgress) setTotal(hosts int) {
	p.counts.Hosts = hosts
	_ = p.send(p.counts)
}

func (p *patchScanProgress) addHost(h *patching.Host) {
	p.counts.Done++
	if h.Status != "Success" {
		p.counts.Failed++
	}
	_ = p.send(p.counts)
}

func scanPatches(ctx context.Context, c *caller, s selection, send func(patchEvent) error) error {
	scan, event, err := c.patchScan(ctx, s, patching.Options{}, send)
	if err != nil {
		return err
	}
	shown := limitPatchRows(event.Result, "patches", scan.Outstanding())
	event.Result.Patches = operator.Map(shown, newPatchRow)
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

	// Report a mistyped canary now, rather than after the slow scan.
	if limits.CanarySets != nil {
		if _, err := targets.Expand(ctx, c.api, "canary", limits.CanarySets); err != nil {
			return err
		}
	}

	scan, event, err := c.patchScan(ctx, req.Selection, options, send)
	if err != nil {
		return err
	}
	order, approval, err := scan.Propose(ctx, c.api, limits)
	if err != nil {
		return err
	}

	result := event.Result
	for _, pattern := range scan.Unmatched() {
		result.Notes = append(result.Notes, "--only "+pattern+" matches nothing: no installed package, update or advisory has that name")
	}

	// The steps and the number of patches cover only the hosts that will be patched.
	leftOut := hostsOutside(order, scan)
	for id := range leftOut.Hosts {
		delete(scan.Hosts, id)
	}

	plan := &patchPlan{Approval: approval, LeftOut: patchRemarks(leftOut, whyLeftOut)}
	plan.setOrder(order)
	plan.setSteps(scan)
	plan.Patches = len(scan.Wanted())

	plan.Steps = limitPatchRows(result, "changes", plan.Steps)
	plan.LeftOut = limitPatchRows(result, "reasons to leave hosts out", plan.LeftOut)
	irreversible := limitPatchRows(result, "changes that cannot be undone", patchRemarks(scan, irreversibleChanges))
	result.Remarks = append(result.Remarks, irreversible...)
	result.Plan = plan
	return send(event)
}

// hostsOutside returns the scanned hosts that belong to no phase of a rollout.
func hostsOutside(order rollout.Plan, scan *patching.Set) *patching.Set {
	outside := &patching.Set{Hosts: maps.Clone(scan.Hosts)}
	for _, phase := range order.Phases {
		for _, h := range phase.Hosts {
			delete(outside.Hosts, h.ID)
		}
	}
	return outside
}

// whyLeftOut explains why a host is in no phase. Unless its scan failed, the host was offline: either
// before the scan, or when the phases were planned.
func whyLeftOut(h *patching.Host) []string {
	neverScanned := h.Status == ""
	if h.Reviewable() || neverScanned {
		return []string{"offline"}
	}
	return []string{"the scan failed: " + cmp.Or(h.Reason, h.Doubt(), h.Status)}
}

// irreversibleChanges describes the steps of a host's plan that an undo could not revert.
func irreversibleChanges(h *patching.Host) []string {
	if h.Report == nil || h.Report.Plan == nil {
		return nil
	}
	return operator.Map(h.Report.Plan.Irreversible, func(s patchspec.Step) string {
		return s.String() + " cannot be undone: " + s.Reason
	})
}

// setOrder fills in the rollout's phases, canaries and hosts.
func (plan *patchPlan) setOrder(order rollout.Plan) {
	var all []string
	for _, phase := range order.Phases {
		names := rollout.Names(phase.Hosts)
		all = append(all, names...)
		if phase.Name == rollout.Canaries {
			plan.Canaries = nodeset.Fold(names)
		}
		plan.Phases = append(plan.Phases, patchPhase{phase.Name, foldPatchHosts(names), phase.AtOnce, phase.MaxErrors})
	}
	plan.Hosts = nodeset.Fold(all)
}

// setSteps fills in the planned changes, each with its hosts, and the hosts that will reboot.
func (plan *patchPlan) setSteps(scan *patching.Set) {
	var reboots []string
	hostsByStep := map[patchspec.Step][]string{}
	for _, h := range scan.Sorted() {
		steps := patching.Steps(h.Report)
		for _, step := range steps {
			hostsByStep[step] = append(hostsByStep[step], h.Name)
		}
		if slices.ContainsFunc(steps, func(s patchspec.Step) bool { return s.Action == patching.Reboot }) {
			reboots = append(reboots, h.Name)
		}
	}
	for step, names := range hostsByStep {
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

// patchRemarks groups the hosts by each text that applies to them.
func patchRemarks(p *patching.Set, texts func(*patching.Host) []string) []patchRemark {
	hostsByText := map[string][]string{}
	for _, h := range p.Sorted() {
		for _, text := range texts(h) {
			hostsByText[text] = append(hostsByText[text], h.Name)
		}
	}
	return operator.Map(slices.Sorted(maps.Keys(hostsByText)), func(text string) patchRemark {
		return patchRemark{Text: text, Hosts: foldPatchHosts(hostsByText[text])}
	})
}

// limitPatchRows returns at most maxPatchRows rows. If it omits any, it adds a note to r.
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
