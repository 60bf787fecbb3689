package fleet

// LeaveRequest asks an agent, on its local socket, to remove its host from the fleet permanently.
type LeaveRequest struct {
	Force bool `json:"Force,omitempty"` // cancel commands that are running on the host
}

// LeaveResult confirms that the host has left the fleet. The agent stops after sending it.
type LeaveResult struct {
	FleetName  string  `json:"FleetName"`
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	DataDir    string  `json:"DataDir"`
	At         Instant `json:"At"`
	Cancelled  int     `json:"Cancelled,omitempty"`  // running or queued commands that were canceled
	Unreported int     `json:"Unreported,omitempty"` // results that could not be reported in time
}
