package statemanager

// Templates can list other hosts. Such a list decides where traffic and secrets go, so a host accepts
// it only from k voters. It gets one in two ways:
//
//   - The job of an association includes the lists. Scheduled runs therefore need no quorum, and a
//     host that joins or leaves changes the job, which makes the association run again.
//   - For a command, the host asks the voters when it renders the template.

import (
	"context"
	"fmt"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

var errNotRunning = fleet.Errorf(fleet.Denied, "the voters do not expect a result of this command from this host")

// hostGroups runs on a voter, and returns the hosts that a command's templates list. The caller
// chooses no labels, so it learns only what the command's sender meant to write on it.
func (a *Assigner) hostGroups(ctx context.Context, peer identity.Peer, req *rpc.HostGroupsRequest) (*rpc.HostGroupsResponse, error) {
	store, err := a.host.Read(ctx)
	if err != nil {
		return nil, err
	}
	v := store.Snapshot().View

	c := v.Command(req.Command)
	if c == nil || !c.Open() {
		return nil, errNotRunning
	}
	if _, targeted := state.TargetIndex(c, peer.Node); !targeted {
		return nil, errNotRunning
	}
	if wasRelabeled(v, c) {
		return nil, fleet.Errorf(fleet.Denied, "the labels have changed together with a newer version")
	}
	sender, err := patchrun.CurrentSender(v, c, v.LastStamp())
	if err != nil {
		return nil, err
	}

	d, err := document.Parse(v.Content(c.Document))
	if err != nil {
		return nil, err
	}
	var parameters wire.StringMap
	if len(c.Parameters) > 0 {
		if err := wire.Unmarshal(c.Parameters, &parameters); err != nil {
			return nil, err
		}
	}

	groups, err := engine.HostGroups(v, sender, d, parameters)
	return &rpc.HostGroupsResponse{Groups: groups}, err
}

// wasRelabeled reports whether a command rolls out a revision that a change with labels has since replaced.
func wasRelabeled(v state.View, c *fleet.Command) bool {
	rollout := v.Execution(c.Execution)
	if rollout == nil || rollout.Type != fleet.AssociationType {
		return false
	}
	mark := v.Relabeled(rollout.Name)
	return mark != nil && c.Created < mark.Since
}

// HostGroups returns the hosts that the templates of a command or local run list.
func (rec *Reconciler) HostGroups(ctx context.Context, id fleet.CommandID) ([]hosttemplate.Group, error) {
	name, r := rec.findRun(id)
	if isLocal := !r.Job.IsZero(); isLocal {
		job, err := rec.files.job(r.Job)
		if err != nil {
			return nil, err
		}
		return job.Groups, nil
	}

	groups, err := rec.fetchHostGroups(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("cannot get the list of hosts from the voters: %w", err)
	}

	// Remember what a rollout has seen first. If that is still current when its revision becomes
	// active, the host need not run the association again.
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if rollout := rec.busy[name]; rollout != nil && rollout.groups == "" {
		rollout.groups = fingerprint(groups)
	}
	return groups, nil
}

// findRun returns a run in progress and the name of its association, or zero values.
func (rec *Reconciler) findRun(id fleet.CommandID) (name string, _ run) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for name, r := range rec.records {
		if last := r.last(); last != nil && last.isOpen() && last.CommandId == id {
			return name, *last
		}
	}
	return "", run{}
}

// rolloutFingerprint returns the fingerprint of the hosts that the running rollout of an association has listed.
func (rec *Reconciler) rolloutFingerprint(name string) string {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return rec.busy[name].groups
}

func (rec *Reconciler) fetchHostGroups(ctx context.Context, id fleet.CommandID) ([]hosttemplate.Group, error) {
	req := &rpc.HostGroupsRequest{Command: id}
	for attempt := 1; ; attempt++ {
		resp, _, err := rpc.CallAgreeingVoters(ctx, rpc.MethodHostGroups, rec.host.RPC(), rec.host.Voters(), rec.host.Trust().K, req)
		switch {
		case err == nil:
			return resp.Groups, nil
		case fleet.KindOf(err) == fleet.Denied, attempt == ownRecordAttempts:
			return nil, err
		}

		if !sleep.For(ctx, pauseAfterNone) {
			return nil, err
		}
	}
}

// fingerprint identifies the hosts that templates list. It is empty if no template lists any.
func fingerprint(groups []hosttemplate.Group) string {
	if len(groups) == 0 {
		return ""
	}
	return fleet.Sum(wire.MustMarshal(groups)).String()
}
