package hostapi

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/api/paging"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const activationsPage = 50

// DescribeActivations lists the activations whose hosts would be visible.
func (h *Handlers) DescribeActivations(_ context.Context, c *apicall.Call, store *state.Store,
	req *ssm.DescribeActivationsRequest) (*ssm.DescribeActivationsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, activationsPage)
	if err != nil {
		return nil, err
	}

	requests := ssmview.Activations{View: store.View}
	var kept []*fleet.Activation
	for _, a := range store.Activations() {
		if !c.Scope.SeesActivation(a) {
			continue // before the filters, whose error would reveal that it exists
		}

		keep := true
		for _, f := range req.Filters {
			switch f.FilterKey {
			case "ActivationIds":
				keep = keep && slices.Contains(f.FilterValues, string(a.ID))
			case "DefaultInstanceName":
				keep = keep && slices.Contains(f.FilterValues, a.DefaultName)
			case "IamRole":
				keep = keep && slices.Contains(f.FilterValues, requests.Request(a.ID).IamRole)
			default:
				return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidFilter, "unsupported activation filter %.80q", f.FilterKey)
			}
		}
		if keep {
			kept = append(kept, a)
		}
	}

	page, next, err := paging.Of(kept, func(a *fleet.Activation) string { return string(a.ID) }, req.NextToken, size)
	if err != nil {
		return nil, err
	}

	now := h.FleetTime().UnixNano()
	result := &ssm.DescribeActivationsResult{ActivationList: make([]ssm.Activation, 0, len(page)), NextToken: next}
	for _, a := range page {
		result.ActivationList = append(result.ActivationList, describeActivation(store, a, requests.Request(a.ID), now))
	}
	return result, nil
}

func describeActivation(store *state.Store, a *fleet.Activation, request entry.CreateActivationV1, now int64) ssm.Activation {
	terms := raftfsm.ActivationTermsAt(store.View, a, now)
	view := ssm.Activation{
		ActivationId:        string(a.ID),
		Description:         a.Description,
		DefaultInstanceName: a.DefaultName,
		RegistrationLimit:   int(a.Limit),
		RegistrationsCount:  int(a.Used),
		ExpirationDate:      ssm.TimeOf(terms.Until),
		Expired:             terms.Until <= now || terms.Problem != nil,
		EndsWith:            terms.EndsWith,
		CreatedDate:         ssm.TimeOf(a.Created),
		Tags:                ssmview.Tags(a.Labels),
		Replaces:            string(a.Replaces),
		ReplacesName:        clusterview.HostName(store, a.Replaces),
		Operator:            string(a.Operator),
		IamRole:             request.IamRole,
		LiteralTags:         request.LiteralTags,
		DefaultLimit:        hasDefaultLimit(store, a.ID),
	}

	if terms.Until != a.Expires {
		view.RequestedExpirationDate = ssm.TimeOf(a.Expires)
	}
	if terms.Problem != nil {
		view.Problem = terms.Problem.Error()
	}
	return view
}

// hasDefaultLimit reports whether an activation was requested without a RegistrationLimit.
func hasDefaultLimit(store *state.Store, id fleet.ActivationID) bool {
	row := store.Request(entry.KindCreateActivation, string(id))
	if row == nil {
		return false
	}

	// The usual parser would fill in the default.
	var sent entry.CreateActivationV1
	err := json.Unmarshal(row.Request, &sent)
	return err == nil && sent.RegistrationLimit == 0
}
