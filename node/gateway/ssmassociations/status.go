package ssmassociations

// This file reports the results of associations in SSM's terms, overall and for one host.
//
// A new version of an association first runs in a rollout. Once that has passed, the version is
// active: hosts enforce it by themselves, and report their results. So the overall status comes first
// from the rollout, and later from the hosts. A host's "row" (fleet.AssociationHost) is its result for
// one association.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// Statuses of an association, overall or on one host.
const (
	Pending = "Pending"
	Success = "Success"
	Failed  = "Failed"
)

// HostStatus returns SSM's status for a host's result.
// It counts drift as Success, as events do: the run that found it succeeded.
func HostStatus(s fleet.SyncStatus) string {
	switch s {
	case fleet.SyncInSync, fleet.SyncCorrected, fleet.SyncDrifted:
		return Success
	case fleet.SyncFailed:
		return Failed
	}
	return Pending
}

// CurrentStatus is HostStatus for a host's current state, which SSM calls a success if its runbook
// has tolerated what went wrong.
func CurrentStatus(h *fleet.AssociationHost) string {
	if h.Tolerated {
		return Success
	}
	return HostStatus(h.Status)
}

func statusCounts(succeeded, failed, pending int) map[string]int {
	counts := map[string]int{Success: succeeded, Failed: failed, Pending: pending}
	maps.DeleteFunc(counts, func(_ string, n int) bool { return n == 0 })
	return counts
}

func rolloutCounts(r *fleet.ExecutionView) map[string]int {
	n := r.Hosts
	return statusCounts(n.Succeeded, n.Failed, n.Offline+n.NotStarted+n.Partial+n.Running)
}

// addResults completes the description of the newest version.
func addResults(d *model.AssociationDescription, v *fleet.AssociationView, now time.Time) {
	d.LastExecutionDate = shapes.TimeOf(v.LastRollout)
	d.LastSuccessfulExecutionDate = shapes.TimeOf(v.LastSuccessfulRollout)

	if fmt.Sprint(v.Version) != d.AssociationVersion { // the association was updated between reading d and v
		d.Overview = &model.AssociationOverview{Status: Pending}
		return
	}

	d.Overview = associationOverview(v, now)
}

// associationOverview summarizes the status of an association's newest version. Until that
// version is active, the counts in v.Hosts refer to an earlier one.
func associationOverview(v *fleet.AssociationView, now time.Time) *model.AssociationOverview {
	hosts := v.Hosts
	hosts.Failed -= hosts.Tolerated // as in CurrentStatus
	hosts.InSync += hosts.Tolerated
	rollout := v.Rollout // the current or latest one; may be nil
	succeeded := succeededHosts(hosts)

	// Each case changes only what differs from these defaults.
	status := Pending
	detail := associations.Notes(v, nil)
	counts := statusCounts(succeeded, hosts.Failed, hosts.Unknown)
	switch {
	case v.Paused:
		// SSM has no status for a pause, so the association stays Pending, whatever its results.
	case associations.StatusOf(v).Problem != "":
		status, detail = Failed, v.Problem
	case associations.Rolling(v):
		counts = rolloutCounts(rollout)
	case v.Pending, rollout == nil && !associations.Passed(v):
		// The rollout has not started, so every host is pending.
		detail = cmp.Or(v.Problem, detail)
		counts = statusCounts(0, 0, succeeded+hosts.Failed+hosts.Unknown)
	case rollout != nil && rollout.Status == fleet.ExecutionSkipped:
		detail = "skipped: " + rollout.Reason
	case !associations.Passed(v):
		// The rollout failed, and no later run on a host can have changed that.
		status = Failed
		counts = rolloutCounts(rollout)

	// In the remaining cases the newest version is active, so the hosts' results decide.
	case hosts.Failed > 0:
		status, detail = Failed, "failed on "+operator.Count(hosts.Failed, "host")
	case hosts.Unknown > 0:
		detail = "no current result from " + operator.Count(hosts.Unknown, "host")
	case v.IsRunbook && rollout != nil && len(rollout.Steps) > 0:
		// The runbook succeeded, perhaps without any host.
		status, detail = Success, Success
	case succeeded == 0 && v.Deferred != "":
		detail = associations.DeferredText(v)
	case succeeded == 0:
		detail = "no hosts match"
	case associations.ReportsMayLag(v, now):
		detail = "waiting for the hosts' reports"
		counts = rolloutCounts(rollout)
	case hosts.Drifted > 0:
		status, detail = Success, "drift on "+operator.Count(hosts.Drifted, "host")
	default:
		status, detail = Success, Success
	}
	return &model.AssociationOverview{Status: status, DetailedStatus: detail, AssociationStatusAggregatedCount: counts}
}

func associationsOfHost(ctx context.Context, c *call.Call, id string) ([]fleet.AssociationHost, error) {
	hosts, err := associations.OfHost(ctx, c.API, fleet.NodeID(id))
	return hosts, awserr.Recode(err, fleet.NotFound, ssm.InvalidInstanceId)
}

// associationPage returns the requested page of a host's associations, and a map from
// association name to the version in the host's row. If that version no longer exists, the map
// has the newest one.
func associationPage(
	ctx context.Context, c *call.Call, all []fleet.AssociationHost,
) (_ []fleet.AssociationHost, _ map[string]*storedVersion, next string, err error) {
	page, next, err := listing.Page(c, all, func(h *fleet.AssociationHost) string { return h.Name })
	if err != nil {
		return nil, nil, "", err
	}

	const withContents = true
	names := operator.Map(page, func(h fleet.AssociationHost) string { return h.Name })
	newest, err := definitions.Newest(ctx, c.API, fleet.AssociationType, withContents, names...)
	if err != nil {
		return nil, nil, "", err
	}
	page = slices.DeleteFunc(page, func(h fleet.AssociationHost) bool {
		v, found := newest[h.Name]
		return !found || v.Removed
	})

	versions := map[string]*storedVersion{}
	for _, h := range page {
		versions[h.Name], err = versionOnHost(ctx, c, h, newest[h.Name])
		if err != nil {
			return nil, nil, "", err
		}
	}
	return page, versions, next, nil
}

// versionOnHost returns the version in a host's row, or newest if the row has none or it no longer exists.
func versionOnHost(ctx context.Context, c *call.Call, h fleet.AssociationHost, newest fleet.DefinitionView) (*storedVersion, error) {
	if h.Version == 0 || h.Version == newest.Version {
		return parseVersion(&newest)
	}

	older, err := definitions.Find(ctx, c.API, fleet.AssociationType, fmt.Sprintf("%s:%d", h.Name, h.Version))
	if awserr.KindOf(err) == fleet.NotFound {
		return parseVersion(&newest)
	}
	if err != nil {
		return nil, err
	}
	return parseVersion(older)
}

func describeInstanceAssociations(
	ctx context.Context, c *call.Call, req *model.DescribeInstanceAssociationsStatusRequest,
) (*model.DescribeInstanceAssociationsStatusResult, error) {
	all, err := associationsOfHost(ctx, c, req.InstanceId)
	if err != nil {
		return nil, err
	}

	page, versions, next, err := associationPage(ctx, c, all)
	if err != nil {
		return nil, err
	}

	result := &model.DescribeInstanceAssociationsStatusResult{NextToken: next}
	result.InstanceAssociationStatusInfos = operator.Map(page, func(h fleet.AssociationHost) model.InstanceAssociationStatusInfo {
		d := versions[h.Name].describe()
		return model.InstanceAssociationStatusInfo{
			AssociationId:      d.AssociationId,
			AssociationName:    d.AssociationName,
			AssociationVersion: d.AssociationVersion,
			Name:               d.Name,
			DocumentVersion:    d.DocumentVersion,
			InstanceId:         req.InstanceId,
			ExecutionDate:      shapes.TimeOf(h.Since),
			Status:             CurrentStatus(&h),
			DetailedStatus:     string(h.Status),
			ExecutionSummary:   associations.HostDetails(&h),
		}
	})
	return result, nil
}

func describeEffectiveAssociations(
	ctx context.Context, c *call.Call, req *model.DescribeEffectiveInstanceAssociationsRequest,
) (*model.DescribeEffectiveInstanceAssociationsResult, error) {
	all, err := associationsOfHost(ctx, c, req.InstanceId)
	if err != nil {
		return nil, err
	}

	active, err := withActiveVersions(ctx, c, all)
	if err != nil {
		return nil, err
	}
	page, versions, next, err := associationPage(ctx, c, active)
	if err != nil {
		return nil, err
	}

	result := &model.DescribeEffectiveInstanceAssociationsResult{NextToken: next}
	for _, h := range page {
		// If the caller cannot read the document, the association is listed without its content.
		content, err := documentContent(ctx, c, versions[h.Name])
		if err != nil && awserr.KindOf(err) != fleet.Denied && awserr.KindOf(err) != fleet.NotFound {
			return nil, err
		}
		result.Associations = append(result.Associations, model.InstanceAssociation{
			AssociationId:      association.ID(h.Name),
			AssociationVersion: fmt.Sprint(h.Version),
			InstanceId:         req.InstanceId,
			Content:            string(content),
		})
	}
	return result, nil
}

// noActiveVersion means that hosts do not enforce any version of an association.
const noActiveVersion = 0

// withActiveVersions returns the rows of the associations that the host should enforce, each with
// the version to enforce.
func withActiveVersions(ctx context.Context, c *call.Call, rows []fleet.AssociationHost) ([]fleet.AssociationHost, error) {
	var active []fleet.AssociationHost
	for _, row := range rows {
		// With any other status, the row already has the active version.
		if row.Status == fleet.SyncUnknown {
			version, err := fetchActiveVersion(ctx, c, row.Name)
			if err != nil {
				return nil, err
			}
			row.Version = version
		}
		if row.Version != noActiveVersion {
			active = append(active, row)
		}
	}
	return active, nil
}

func fetchActiveVersion(ctx context.Context, c *call.Call, name string) (uint32, error) {
	found, err := c.API.Associations(ctx, name)
	if err != nil {
		return 0, err
	}
	if len(found) == 0 || found[0].Paused {
		return noActiveVersion, nil
	}
	return found[0].ActiveVersion, nil
}

// documentContent returns the content of the document that a version runs.
func documentContent(ctx context.Context, c *call.Call, a *storedVersion) ([]byte, error) {
	if a.Runbook != "" {
		return nil, nil // the host does not run it
	}

	name, _, parameters := a.task()
	reference := cmp.Or(document.NameOf(a.Document), name)
	if content, _, found := document.BuiltinFor(reference, parameters); found {
		return content, nil
	}

	var v *fleet.DefinitionView
	var err error
	if definition.BuiltIn(name) {
		v, err = commandbuild.BuiltInDocument(reference)
	} else {
		v, err = windows.PinnedStore(definitions.Store(ctx, c.API), a.Pinned).Find(objects.Document.Type, reference)
	}
	if err != nil {
		return nil, err
	}
	return v.Bytes(), nil
}
