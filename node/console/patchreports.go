package console

import (
	"context"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/patchreport"
)

var patchReportRoutes = []Route{
	read("patch.runs", listPatchRuns),
	read("patch.report", showPatchReport),
	read("patch.reportFile", exportPatchReport),
}

const (
	patchRunsKept     = 30 * 24 * time.Hour
	maxPatchReportRow = 20 // items in each list of a host
)

type patchRunRow struct {
	fleet.PatchRun                // without its hosts
	Outcomes       map[string]int // hosts by outcome
}

func patchRunRowOf(r fleet.PatchRun) patchRunRow {
	row := patchRunRow{r, map[string]int{}}
	for _, h := range r.Hosts {
		row.Outcomes[h.Outcome]++
	}
	row.Hosts = nil
	return row
}

type patchRunList struct {
	Runs  []patchRunRow
	Total int
}

func listPatchRuns(ctx context.Context, c *caller, req struct{ Window string }) (patchRunList, error) {
	since := fleet.InstantOf(c.api.Time().Add(-patchRunsKept).UnixNano())
	all, err := patching.Runs(ctx, c.api, fleet.DescribePatchRunsRequest{Window: req.Window, Since: since})
	return patchRunList{operator.Map(first(all, maxExecutions), patchRunRowOf), len(all)}, err
}

type patchReportHost struct {
	ID    fleet.NodeID
	Cells []string // see patchreport.Columns
}

type patchReport struct {
	Run     fleet.PatchRun // without its hosts
	Summary string
	Problem bool
	Hosts   []patchReportHost
	Paging  paging
	Notes   []string
}

func (c *caller) readPatchReport(ctx context.Context, id string) (*patchreport.Report, error) {
	report, err := patchreport.Read(ctx, c.api, fleet.DescribePatchRunsRequest{RunId: id}, time.Now())
	if err == nil && len(report.Runs) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "no patch run has the ID %.40q", id)
	}
	return report, err
}

func showPatchReport(ctx context.Context, c *caller, req patchRolloutRequest) (p patchReport, _ error) {
	report, err := c.readPatchReport(ctx, req.ID)
	if err != nil {
		return p, err
	}

	r := &report.Runs[0]
	hosts, page := pageOf(r.Hosts, req.Page, pageSize)
	p = patchReport{Run: r.PatchRun, Summary: r.Summary, Problem: r.Problem(), Paging: page, Notes: report.Notes}
	p.Run.Hosts = nil
	p.Hosts = operator.Map(hosts, func(h patchreport.Host) patchReportHost {
		return patchReportHost{h.InstanceId, h.Cells(maxPatchReportRow)}
	})
	return p, nil
}

func exportPatchReport(ctx context.Context, c *caller, req struct{ ID, Format string }) (string, error) {
	report, err := c.readPatchReport(ctx, req.ID)
	if err != nil {
		return "", err
	}
	if req.Format == "html" {
		const allHosts = false
		report.AddOverview(ctx, c.api, allHosts)
		return report.HTML(), nil
	}

	var b strings.Builder
	err = operator.WriteCSV(&b, report.Records())
	return b.String(), err
}
