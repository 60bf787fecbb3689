package fleet

// This file has two status reports: that of the whole fleet, which the API serves, and that of one
// host, which its agent serves on the local socket.

// GetStatusRequest has no members.
type GetStatusRequest struct{}

// GetStatusResult is a summary of the fleet's status.
type GetStatusResult struct {
	FleetId      ID             `json:"FleetId"`
	Name         string         `json:"Name"`
	Time         Instant        `json:"Time"` // time on the responding host
	Answered     NodeID         `json:"Answered"`
	Version      string         `json:"Version"` // version of the responding host
	Leader       NodeID         `json:"Leader,omitempty"`
	LeaderName   string         `json:"LeaderName,omitempty"`
	Voters       int            `json:"Voters"`
	Reachable    int            `json:"Reachable"` // number of reachable voters
	Threshold    int            `json:"Threshold"`
	TrustVersion uint32         `json:"TrustVersion"`
	Nodes        int            `json:"Nodes"`
	PingStatus   map[string]int `json:"PingStatus"`        // nodes by state
	Unheard      []string       `json:"Unheard,omitempty"` // names of nodes that are not Online; at most 100
	OpenCommands int            `json:"OpenCommands"`
	OnlyAdmin    OperatorName   `json:"OnlyAdmin,omitempty"` // the only operator with full, non-expiring permissions; absent if there are several
	FeatureLevel uint32         `json:"FeatureLevel"`        // the committed level, which every quorum member supports
	Warnings     []Warning      `json:"Warnings,omitempty"`

	Backups []BackupScheduleView `json:"Backups,omitempty"`

	// NoBackupWithKeys is set if no schedule writes backups that restore on an empty machine.
	NoBackupWithKeys bool `json:"NoBackupWithKeys,omitempty"`

	// VoterRestarting is set if a voter has become unreachable or has started again in the last ten
	// minutes, and none has been unreachable for longer.
	VoterRestarting bool `json:"VoterRestarting,omitempty"`

	// Holds has the holds of up to 20 hosts that are out of service, by host name.
	Holds map[string][]Hold `json:"Holds,omitempty"`

	Silenced []Warning `json:"Silenced,omitempty"` // these are not in Warnings
	Silences []Silence `json:"Silences,omitempty"`
}

// LocalStatus is the status that a host reports to any user who can open its local socket.
type LocalStatus struct {
	Version         string    `json:"Version"`
	FleetId         ID        `json:"FleetId"`
	FleetName       string    `json:"FleetName"`
	InstanceId      NodeID    `json:"InstanceId"`
	Name            string    `json:"Name"`
	Role            string    `json:"Role"`
	DataDir         string    `json:"DataDir"`
	Address         string    `json:"Address"`         // advertised address
	Reach           string    `json:"Reach,omitempty"` // ReachDirect or ReachReverse; absent until the leader reports it
	Leader          NodeID    `json:"Leader,omitempty"`
	QuorumReachable bool      `json:"QuorumReachable"`
	HeartbeatAge    float64   `json:"HeartbeatAge"` // seconds since the last heartbeat response; negative for never
	RingAlive       int       `json:"RingAlive"`    // members that gossip believes alive, itself included
	OpenInvocations int       `json:"OpenInvocations"`
	FleetTime       Instant   `json:"FleetTime,omitempty"` // absent until as many voters agree on the time as must sign a ticket
	Disk            DiskState `json:"Disk"`
	Containment     string    `json:"Containment"` // how command processes are contained, and their resource limits
	Warnings        []Warning `json:"Warnings,omitempty"`

	// Candidate is the fingerprint of the keys that this host offers to the
	// quorum: compare it with what "fleet quorum add" shows. Empty on a voter.
	Candidate string `json:"Candidate,omitempty"`

	// Settings are the configuration values that the agent started with, by key.
	// Older agents do not report them.
	Settings map[string]string `json:"Settings,omitempty"`
}

// LocalNodes is a host's cached node list, with its age.
type LocalNodes struct {
	AsOf  Instant     `json:"AsOf"` // when a voter last confirmed it; 0 for never
	Nodes []LocalNode `json:"Nodes"`
}

// LocalNode is one entry of LocalNodes.
type LocalNode struct {
	InstanceId NodeID            `json:"InstanceId"`
	Name       string            `json:"Name"`
	Labels     map[string]string `json:"Labels,omitempty"`
	Address    string            `json:"Address,omitempty"`
	Role       string            `json:"Role,omitempty"`
	Gossip     string            `json:"Gossip,omitempty"` // advisory: alive, suspect, dead, or "" if not a gossip member
}
