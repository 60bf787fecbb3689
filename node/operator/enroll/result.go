package enroll

import "fleet/node/fleet"

// A State is how far a host got.
type State string

// The states. Except in a dry run, Joined and Member mean that the test command succeeded.
const (
	Joined     State = "Joined"     // joined in this run
	Member     State = "Member"     // was a member before
	Ready      State = "Ready"      // passed the checks of a dry run
	Unfinished State = "Unfinished" // the run stopped first
	Failed     State = "Failed"

	Removed State = "Removed" // Unenroll has removed fleet
	Absent  State = "Absent"  // it found nothing to remove
)

// Result is the outcome of a run.
type Result struct {
	Hosts  []HostResult `json:"Hosts"`
	Voters int          `json:"Voters,omitempty"` // only for a new fleet

	FleetRemoved bool `json:"FleetRemoved,omitempty"` // Unenroll has removed every member, and the credential
}

// HostResult is the outcome for one target.
type HostResult struct {
	Host       string       `json:"Host"`           // as the operator wrote it
	Name       string       `json:"Name,omitempty"` // in the fleet
	InstanceId fleet.NodeID `json:"InstanceId,omitempty"`
	State      State        `json:"State"`
	Error      string       `json:"Error,omitempty"`
	Hint       string       `json:"Hint,omitempty"`

	Changes *Changes `json:"Changes,omitempty"` // a pointer, so that results stay comparable; see AllChanges
}

// AllChanges returns the host's changes, which are empty if Changes is nil.
func (h HostResult) AllChanges() Changes {
	if h.Changes == nil {
		return Changes{}
	}
	return *h.Changes
}

// Changes lists what a run did to a host that already had fleet. In a dry run, these are only planned.
type Changes struct {
	// Labels has KEY=VALUE for each label that a member got, and KEY- for each that it lost.
	Labels []string `json:"Labels,omitempty"`

	// For Unenroll, these are phrases such as "the service", or paths.
	Stops   []string `json:"Stops,omitempty"`
	Removes []string `json:"Removes,omitempty"`
	Keeps   []string `json:"Keeps,omitempty"`
}

// In returns the hosts that are in a state.
func (r *Result) In(state State) (hosts []string) {
	for _, h := range r.Hosts {
		if h.State == state {
			hosts = append(hosts, h.Host)
		}
	}
	return hosts
}

func (e *enrollment) result() *Result {
	result := &Result{}
	if e.creation != nil {
		result.Voters = e.creation.voterCount
	}

	for _, h := range e.hosts {
		row := HostResult{Host: h.Name, Name: h.nodeName, State: e.stateOf(h)}
		if h.enrolled() {
			row.InstanceId = h.facts.Node
		}
		if h.relabeled || (e.DryRun && row.State == Member && h.labels.changesLabels()) {
			row.Changes = &Changes{Labels: h.labels.texts()}
		}
		if h.failed() {
			row.Error = h.Err.Error()
			row.Hint = fleet.HintOf(h.Err)
		}
		result.Hosts = append(result.Hosts, row)
	}
	return result
}

func (e *enrollment) stateOf(h *host) State {
	finished := h.tested
	if e.DryRun {
		finished = h.checked
	}

	switch {
	case h.failed():
		return Failed
	case !finished:
		return Unfinished
	case h.wasMember:
		return Member
	case e.DryRun:
		return Ready
	}
	return Joined
}
