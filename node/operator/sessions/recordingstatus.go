package sessions

// This file reports on which hosts recording is in effect, based on their inventory.

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
	"fleet/node/spec/recording"
)

// Values of HostRecording.Status.
const (
	RecordingOn           = "recording"
	RecordingOff          = "off"
	RecordingPending      = "pending" // the host is online, but has not confirmed a change
	RecordingRefusing     = "refusing"
	RecordingNeedsUpgrade = "needs an upgrade"
	RecordingUnknown      = "unknown"
)

// RecordingStatuses lists the values in the order of a summary.
var RecordingStatuses = []string{RecordingOn, RecordingOff, RecordingPending, RecordingRefusing, RecordingNeedsUpgrade, RecordingUnknown}

// HostRecording is the state of recording on one host.
type HostRecording struct {
	InstanceId fleet.NodeID `json:"InstanceId"`
	Name       string       `json:"Name"`
	Status     string       `json:"Status"`
	Reason     string       `json:"Reason,omitempty"`
	Expected   []string     `json:"Expected"` // the policies that cover the host, as NAME:VERSION

	// These are from the host's last report.
	Policies     []string `json:"Policies"`
	HostAuditors bool     `json:"HostAuditors"` // its own configuration turns on recording
	Syslog       bool     `json:"Syslog"`

	online bool
}

// recordingQuery reads each host's last report of its recording settings.
const recordingQuery = "SELECT node_id, Recording, RecordingRequired, Syslog, HostAuditors, Policies FROM session_policy"

// The columns of recordingQuery. Booleans are "1" or "0".
const (
	columnNodeID = iota
	columnRecording
	columnRequired
	columnSyslog
	columnHostAuditors
	columnPolicies // such as "audit:3,pci:1"
	recordingColumns
)

// RecordingStatus returns the state of the hosts that req selects, by name. If policy is
// not empty, it returns only those that the policy covers.
func RecordingStatus(ctx context.Context, api *client.Client, req fleet.DescribeNodesRequest, policy string) ([]HostRecording, error) {
	policies, err := RecordingPolicies(ctx, api)
	if err != nil {
		return nil, err
	}
	nodes, err := targets.Describe(ctx, api, req)
	if err != nil {
		return nil, err
	}
	reports, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: recordingQuery, MaxRows: 100_000})
	if err != nil {
		return nil, err
	}

	slices.SortFunc(nodes, targets.ByName)
	return assessRecording(policies, nodes, reports, policy), nil
}

// assessRecording compares the policies that cover each host with those that it has reported. If
// only names a policy, the hosts that it does not cover are left out.
func assessRecording(policies []*RecordingPolicy, nodes []fleet.NodeView, reports *fleet.QueryInventoryResult, only string) []HostRecording {
	rows := map[fleet.NodeID][]string{}
	for _, row := range query.Texts(reports) {
		rows[fleet.NodeID(row[columnNodeID])] = row
	}
	unknown := map[fleet.NodeID]fleet.UnknownFacts{}
	for _, u := range reports.Unknown {
		u.Problem = cmp.Or(u.Problem, "the host has no current inventory report")
		unknown[u.InstanceId] = u
	}

	hosts := []HostRecording{}
	for i := range nodes {
		n := &nodes[i]
		h := HostRecording{
			InstanceId: n.InstanceId,
			Name:       n.Name,
			Expected:   []string{},
			Policies:   []string{},
			online:     n.PingStatus == fleet.PingOnline,
		}

		selected := only == ""
		for _, p := range policies {
			if recording.Covers(&p.RecordingPolicy, n.Labels) {
				h.Expected = append(h.Expected, association.Recording{Name: p.Name, Version: p.Version}.String())
				selected = selected || p.Name == only
			}
		}
		if selected {
			h.setStatus(rows[n.InstanceId], unknown[n.InstanceId])
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// setStatus fills in h from the host's row of recordingQuery, which is nil if it has none.
// staleReason is why that row is not current, or empty if it is.
func (h *HostRecording) setStatus(row []string, unknown fleet.UnknownFacts) {
	var on, required bool
	if len(row) == recordingColumns {
		on = row[columnRecording] == "1"
		required = row[columnRequired] == "1"
		h.Syslog = row[columnSyslog] == "1"
		h.HostAuditors = row[columnHostAuditors] != "" && row[columnHostAuditors] != "0"
		h.Policies = append(h.Policies, strings.FieldsFunc(row[columnPolicies], func(r rune) bool { return r == ',' })...)
	}

	// An offline host keeps its last status, unless its policies have changed since.
	confirmed := row != nil && slices.Equal(h.Policies, h.Expected)
	stale := h.online && unknown.Problem != ""
	switch {
	case !h.online && !confirmed:
		h.Status, h.Reason = RecordingUnknown, "the host is offline"
	case stale && unknown.Has(fleet.AgentLacksTable):
		h.Status, h.Reason = RecordingNeedsUpgrade, "the agent ignores recording policies: only its fleet.yaml can turn on recording"
	case stale || row == nil:
		h.Status, h.Reason = RecordingUnknown, unknown.Problem
	case !confirmed:
		h.Status, h.Reason = RecordingPending, "the host has not confirmed the current policies"
	case on:
		h.Status = RecordingOn
	case required:
		h.Status, h.Reason = RecordingRefusing, "recording is required, but there are no auditors"
	default:
		h.Status = RecordingOff
	}

	if !h.online && confirmed {
		h.Reason = "as last reported; the host is offline"
	}
}

// AwaitRecording returns the state of a policy's hosts once the online ones have confirmed it, or after wait.
func AwaitRecording(ctx context.Context, api *client.Client, policy string, wait time.Duration) ([]HostRecording, error) {
	began := time.Now()
	backoff := sleep.Backoff{First: 100 * time.Millisecond, Max: time.Second}
	for {
		hosts, err := RecordingStatus(ctx, api, fleet.DescribeNodesRequest{}, policy)
		if err != nil {
			return nil, err
		}

		waiting := slices.ContainsFunc(hosts, func(h HostRecording) bool {
			return h.online && (h.Status == RecordingPending || h.Status == RecordingUnknown)
		})
		if !waiting || time.Since(began) >= wait {
			return hosts, nil
		}
		if !backoff.Wait(ctx) {
			return hosts, nil
		}
	}
}
