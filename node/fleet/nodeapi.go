package fleet

// This file has the API's requests and results for listing and renaming hosts, which it calls nodes.

import "slices"

// DescribeNodesRequest asks for a page of nodes, by ID. Filters are joined by
// AND.
type DescribeNodesRequest struct {
	Nodes      []string      `json:"Nodes,omitempty"`  // IDs or names; one that matches nothing is an error
	Labels     []LabelFilter `json:"Labels,omitempty"` // at most 20
	PingStatus []string      `json:"PingStatus,omitempty"`
	MaxResults int           `json:"MaxResults,omitempty"` // 1 to 1000, default 1000
	NextToken  string        `json:"NextToken,omitempty"`

	// Removed lists the hosts that were removed or left, instead of current ones. It cannot be
	// combined with PingStatus.
	Removed bool `json:"Removed,omitempty"`

	// Brief omits the live status (role, leader, ping, version, warnings), which requires querying
	// the voters. It cannot be combined with PingStatus.
	Brief bool `json:"Brief,omitempty"`
}

// DescribeNodesResult is a page of nodes.
type DescribeNodesResult struct {
	Nodes     []NodeView `json:"Nodes"`
	NextToken string     `json:"NextToken,omitempty"`

	// ExcludedVoters have the request's labels, and the caller's roles would cover them if they were not voters.
	ExcludedVoters []NodeID `json:"ExcludedVoters,omitempty"`
}

// LabelFilter matches nodes whose label Key has one of Values, or any value if Values is empty.
type LabelFilter struct {
	Key    string   `json:"Key"`
	Values []string `json:"Values,omitempty"`
}

// HasLabels reports whether labels match all filters.
func HasLabels(labels map[string]string, filters []LabelFilter) bool {
	for _, filter := range filters {
		value, ok := labels[filter.Key]
		if !ok {
			return false
		}
		if len(filter.Values) > 0 && !slices.Contains(filter.Values, value) {
			return false
		}
	}
	return true
}

// NodeView combines a host's committed record with its live status.
type NodeView struct {
	InstanceId   NodeID            `json:"InstanceId"`
	Name         string            `json:"Name"`
	PublicKey    []byte            `json:"PublicKey"` // agent key; the ID is derived from it
	Address      string            `json:"Address"`
	Labels       map[string]string `json:"Labels,omitempty"`
	Role         string            `json:"Role,omitempty"` // absent when Brief
	Leader       bool              `json:"Leader,omitempty"`
	PingStatus   string            `json:"PingStatus,omitempty"`
	LastPing     Instant           `json:"LastPing,omitempty"`
	AgentVersion string            `json:"AgentVersion,omitempty"`
	AgentDigest  string            `json:"AgentDigest,omitempty"` // SHA-256 of the agent binary, in hex
	ActivationId ActivationID      `json:"ActivationId,omitempty"`
	Replaces     NodeID            `json:"Replaces,omitempty"` // the host that this one replaced at enrollment
	Enrolled     Instant           `json:"Enrolled"`
	Warnings     []string          `json:"Warnings,omitempty"`
	Removed      *RemovedView      `json:"Removed,omitempty"` // set if the host is no longer in the fleet

	// Reach is how the quorum connects to the host, as one of the Reach constants. It is absent if
	// unknown, and with Brief. For ReachRelayed, ReachVia is the relaying quorum member.
	Reach    string `json:"Reach,omitempty"`
	ReachVia NodeID `json:"ReachVia,omitempty"`

	// Holds are the owners that keep the host out of service, oldest first.
	Holds []Hold `json:"Holds,omitempty"`

	// Platform is Windows or MacOS if the host's inventory says so, and otherwise absent.
	Platform string `json:"Platform,omitempty"`

	// Flapping is set if the host is offline again, and has not stayed online since an earlier absence
	// that began more than ten minutes ago.
	Flapping bool `json:"Flapping,omitempty"`

	// ReportedOffline is when the voters reported the host as offline. It is also set with Brief, and
	// survives their restarts. It is cleared some time after the host returns, so check PingStatus too.
	ReportedOffline Instant `json:"ReportedOffline,omitempty"`
}

// Display names of a host's quorum role.
const (
	RoleNameVoter    = "voter"
	RoleNameEligible = "eligible" // holds a quorum certificate, does not vote
	RoleNameAgent    = "agent"
)

// Connection status of a host, based on its heartbeats.
const (
	PingOnline         = "Online"
	PingConnectionLost = "ConnectionLost" // sent heartbeats before, but not recently
	PingUnknown        = "Unknown"        // no heartbeat since the responding voters started
)

// Values of NodeView.Reach.
const (
	ReachDirect      = "direct"        // the leader can dial it
	ReachReverse     = "outbound-only" // reachable only over the host's own connection to the leader
	ReachRelayed     = "via"           // reachable only over the host's connection to another quorum member
	ReachUnreachable = "unreachable"   // not reachable by any route
)

// RemovedView describes a host's removal from the fleet.
type RemovedView struct {
	At       Instant      `json:"At"`
	Operator OperatorName `json:"Operator,omitempty"` // who removed it; empty when it left by itself

	// ReplacedBy is the host that replaced this one, using an activation created by Operator;
	// absent if there is none.
	ReplacedBy NodeID `json:"ReplacedBy,omitempty"`
}

// RenameNodeRequest renames a node. Names need not be unique.
type RenameNodeRequest struct {
	InstanceId string `json:"InstanceId"`
	Name       string `json:"Name"`
}

// RenameNodeResult has no members.
type RenameNodeResult struct{}
