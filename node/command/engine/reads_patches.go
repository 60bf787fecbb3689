package engine

// Patch states are not in the log, so each voter reads them from its own inventory. While those
// differ, the voters derive different records, and the leader tries again.

import (
	"errors"
	"fmt"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/state"
)

// ReportDelay is how long the inventory may lag behind a scan or an installation.
const ReportDelay = 20 * time.Second

var errReportsLag = errors.New("waiting for the hosts to report their patch states")

type patchStatesRequest struct {
	InstanceIDs []string `json:"InstanceIds"`
	MaxResults  int      `json:"MaxResults"`
	NextToken   string   `json:"NextToken"`
}

func (r *runbookRun) describePatchStates(req *patchStatesRequest) (any, error) {
	if len(req.InstanceIDs) == 0 || len(req.InstanceIDs) > runbook.MaxListed {
		return nil, fleet.Errorf(fleet.Invalid, "InstanceIds: expected 1 to %d hosts", runbook.MaxListed)
	}
	var hosts []*fleet.Node
	for _, name := range req.InstanceIDs {
		n, err := r.hostNamed(name)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, n)
	}

	if r.reportsMayLag(hosts) {
		r.retry = errReportsLag
		return nil, r.retry
	}
	known, err := r.in.PatchStates(r.owner, hosts)
	if err != nil {
		if fleet.KindOf(err) != fleet.Denied {
			r.retry = fmt.Errorf("read patch states: %w", err)
		}
		return nil, err
	}

	// SSM omits a host without a state. A check that no host misses a patch would then pass without evidence.
	var states []patchspec.InstanceState
	for _, n := range hosts {
		found, ok := known[n.ID]
		if !ok {
			return nil, fleet.Errorf(fleet.NotFound, "the patch state of %s is unknown", n.Name).WithHint("see why with: fleet patch status")
		}
		states = append(states, found)
	}
	return map[string]any{"InstancePatchStates": states}, nil
}

// reportsMayLag reports whether a scan or installation on any of the hosts ended within ReportDelay.
func (r *runbookRun) reportsMayLag(hosts []*fleet.Node) bool {
	for _, c := range r.AllCommands() {
		if c.Ended <= r.in.Stamp-int64(ReportDelay) {
			continue
		}
		if !document.Patches(c.DocumentName) && !IsPatchInstall(r.View, c) {
			continue
		}
		for _, n := range hosts {
			if _, targeted := state.TargetIndex(c, n.ID); targeted {
				return true
			}
		}
	}
	return false
}
