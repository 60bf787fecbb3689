package ssmassociations

// The results of associations, in SSM's terms.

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
	if fmt.Sprint(v.Version) != d.AssociationVersion { // the association was updated between reading d and v
		d.Overview = &model.AssociationOverview{Status: Pending}
		return
	}

	d.Overview = associationOverview(v, now)
	if r := v.Rollout; r != nil && len(r.Steps) > 0 {
		d.LastExecutionDate = shapes.TimeOf(r.Started)
		if r.Status == fleet.ExecutionSuccess {
			d.LastSuccessfulExecutionDate = d.LastExecutionDate
		}
	}
}

// associationOverview summarizes the status of an association's newest version. Until that
// version is active, the counts in v.Hosts refer to an earlier one.
func associationOverview(v *fleet.AssociationView, now time.Time) *model.AssociationOverview {
	n, r := v.Hosts, v.Rollout
	succeeded := n.InSync + n.Corrected + n.Drifted

	status := Pending
	detail := associations.Notes(v, nil)
	counts := statusCounts(succeeded, n.Failed, n.Unknown)
	switch {
	case v.Paused:
		// SSM has no status for a pause, so the association stays Pending, whatever its results.
	case associations.StatusOf(v).Problem != "":
		status, detail = Failed, v.Problem
	case associations.Rolling(v):
		counts = rolloutCounts(r)
	case v.Pending, r == nil && !associations.Passed(v):
		detail = cmp.Or(v.Problem, detail)
		counts = statusCounts(0, 0, succeeded+n.Failed+n.Unknown)
	case r != nil && r.Status == fleet.ExecutionSkipped:
		detail = "skipped: " + r.Reason
	case !associations.Passed(v):
		status = Failed
		counts = rolloutCounts(r)
	case n.Failed > 0:
		status, detail = Failed, "failed on "+operator.Count(n.Failed, "host")
	case n.Unknown > 0:
		detail = "no current result from " + operator.Count(n.Unknown, "host")
	case succeeded == 0:
		detail = "no hosts match"
	case associations.ReportsMayLag(v, now):
		detail = "waiting for the hosts' reports"
		counts = rolloutCounts(r)
	case n.Drifted > 0:
		status, detail = Success, "drift on "+operator.Count(n.Drifted, "host")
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
	if all, next, err = listing.Page(c, all, func(h *fleet.AssociationHost) string { return h.Name }); err != nil {
		return nil, nil, "", err
	}

	names := operator.Map(all, func(h fleet.AssociationHost) string { return h.Name })
	newest, err := definitions.Newest(ctx, c.API, fleet.AssociationType, true, names...)
	if err != nil {
		return nil, nil, "", err
	}
	all = slices.DeleteFunc(all, func(h fleet.AssociationHost) bool {
		v, found := newest[h.Name]
		return !found || v.Removed
	})

	versions := map[string]*storedVersion{}
	for _, h := range all {
		v := newest[h.Name]
		if h.Version != 0 && h.Version != v.Version {
			if older, err := definitions.Find(ctx, c.API, fleet.AssociationType, fmt.Sprintf("%s:%d", h.Name, h.Version)); err == nil {
				v = *older
			} else if awserr.KindOf(err) != fleet.NotFound {
				return nil, nil, "", err
			}
		}
		if versions[h.Name], err = parseVersion(&v); err != nil {
			return nil, nil, "", err
		}
	}
	return all, versions, next, nil
}

func describeInstanceAssociations(
	ctx context.Context, c *call.Call, req *model.DescribeInstanceAssociationsStatusRequest,
) (*model.DescribeInstanceAssociationsStatusResult, error) {
	all, err := associationsOfHost(ctx, c, req.InstanceId)
	if err != nil {
		return nil, err
	}

	all, versions, next, err := associationPage(ctx, c, all)
	if err != nil {
		return nil, err
	}

	result := &model.DescribeInstanceAssociationsStatusResult{NextToken: next}
	result.InstanceAssociationStatusInfos = operator.Map(all, func(h fleet.AssociationHost) model.InstanceAssociationStatusInfo {
		d := versions[h.Name].describe()
		return model.InstanceAssociationStatusInfo{
			AssociationId:      d.AssociationId,
			AssociationName:    d.AssociationName,
			AssociationVersion: d.AssociationVersion,
			Name:               d.Name,
			DocumentVersion:    d.DocumentVersion,
			InstanceId:         req.InstanceId,
			ExecutionDate:      shapes.TimeOf(h.Since),
			Status:             HostStatus(h.Status),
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

	for i := range all {
		if h := &all[i]; h.Status == fleet.SyncUnknown { // with any other status, the row already has the active version
			found, err := c.API.Associations(ctx, h.Name)
			if err != nil {
				return nil, err
			}
			h.Version = 0
			if len(found) > 0 && !found[0].Paused {
				h.Version = found[0].ActiveVersion
			}
		}
	}

	active := slices.DeleteFunc(all, func(h fleet.AssociationHost) bool { return h.Version == 0 })
	all, versions, next, err := associationPage(ctx, c, active)
	if err != nil {
		return nil, err
	}

	result := &model.DescribeEffectiveInstanceAssociationsResult{NextToken: next}
	for _, h := range all {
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

// documentContent returns the content of the document that a version runs.
func documentContent(ctx context.Context, c *call.Call, a *storedVersion) ([]byte, error) {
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
		v, err = pinnedStore(ctx, c, a.Pinned).Find(objects.Document.Type, reference)
	}
	if err != nil {
		return nil, err
	}
	return v.Bytes(), nil
}
