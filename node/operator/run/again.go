package run

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// Rerun says how a repeated command differs from the original.
type Rerun struct {
	Failed  bool          // only on the hosts that did not succeed
	Sets    []string      // only on those of its hosts that are in these node sets
	Timeout time.Duration // 0 keeps the original timeout

	// User, Comment and Notify are ignored. Empty limits keep their original values.
	Options
}

// Again returns a bound command that repeats old, whose invocations are given. Labels
// are evaluated again. Patching uses each host's current baseline, unless the original
// named one.
func Again(ctx context.Context, api *client.Client, old ssm.Command, invocations []ssm.CommandInvocation,
	r Rerun) (*Command, []string, error) {
	switch old.DocumentName {
	case entry.SessionDocument:
		return nil, nil, operator.Usagef("%s is a session and cannot be rerun", old.CommandId).
			WithHint("open a new one with: fleet shell HOST")
	case document.Copy, document.Collect:
		return nil, nil, operator.Usagef("%s is a file copy and cannot be rerun", old.CommandId).
			WithHint("repeat the fleet cp command, which resumes it")
	}

	parameters := map[string][]string{}
	maps.Copy(parameters, old.Parameters)
	if r.Timeout != 0 {
		parameters["executionTimeout"] = Seconds(r.Timeout)
	}
	patches := document.Patches(old.DocumentName)
	if patches {
		// Drop what was looked up for the original command, so that Bind adds the current values.
		if definition.IsBound(parameters["Baselines"]) {
			delete(parameters, "Baselines")
		}
		delete(parameters, "FirstSeen")
		if slices.Contains(parameters["Operation"], patchspec.Install) {
			r.DeliverWithin = cmp.Or(r.DeliverWithin, PatchDelivery)
		}
	}

	notify, deleted := withoutDeleted(ctx, api, old.Notify)
	c := Document(old.DocumentName+":"+old.DocumentVersion, parameters, Options{
		User:          old.RunAs,
		Comment:       old.Comment,
		DeliverWithin: r.DeliverWithin,
		Notify:        notify,
		Destinations:  old.Destinations,
		Concurrency:   cmp.Or(r.Concurrency, old.MaxConcurrency),
		MaxErrors:     cmp.Or(r.MaxErrors, old.MaxErrors),
	})
	c.request.DocumentVersion = old.DocumentVersion
	if _, err := c.BindDocument(ctx, api); err != nil { // the original command showed its warnings
		return nil, nil, err
	}

	hosts, err := r.selectHosts(ctx, api, old, invocations, c.Permission())
	if err != nil {
		return nil, nil, err
	}
	notes, err := c.Bind(ctx, api, hosts)
	notes = slices.Concat(hosts.Notes, deleted, recipientNotes(notify, old.Destinations), notes)
	if err != nil || !patches {
		return c, notes, err
	}

	was := carriedNames(old.Parameters["Baselines"])
	now := carriedNames(c.request.Parameters["Baselines"])
	if was != now {
		notes = append(notes, fmt.Sprintf("using the current stored baselines (%s); the original command used %s", now, was))
	}
	return c, notes, nil
}

// selectHosts selects the hosts on which to repeat old.
func (r Rerun) selectHosts(ctx context.Context, api *client.Client, old ssm.Command, invocations []ssm.CommandInvocation,
	need policy.Request) (*targets.Selection, error) {
	access, err := targets.AccessOf(ctx, api)
	if err != nil {
		return nil, err
	}

	// Reuse the selectors only if the caller can see all of them. Some selectors of another
	// operator's command may be hidden, and the remaining ones would match more hosts.
	seesSelectors := access.ReadsAll() || old.Operator == string(api.Operator())
	narrowed := r.Failed || len(r.Sets) > 0
	if labels, all, ok := targets.FromTargets(old.Targets); ok && seesSelectors && !narrowed {
		return targets.Resolve(ctx, api, targets.Selector{All: all, Labels: labels, For: need})
	}

	d, err := targets.NewDirectory(ctx, api)
	if err != nil {
		return nil, err
	}
	var wanted map[fleet.NodeID]string
	if len(r.Sets) > 0 {
		named, err := targets.Expand(ctx, api, "node", r.Sets, need)
		if err != nil {
			return nil, err
		}
		wanted = targets.NamesByID(named.Nodes)
	}

	var nodes []fleet.NodeView
	var gone []string
	anyFailed := false
	anyWanted := false
	for _, i := range invocations {
		failed := IsFinal(i.Status) && i.Status != "Success"
		anyFailed = anyFailed || failed
		if _, isWanted := wanted[fleet.NodeID(i.InstanceId)]; len(wanted) > 0 && !isWanted {
			continue
		}
		anyWanted = true
		if r.Failed && !failed {
			continue
		}

		if n := d.Node(i.InstanceId); n != nil {
			nodes = append(nodes, *n)
		} else {
			gone = append(gone, cmp.Or(i.InstanceName, i.InstanceId))
		}
	}

	switch {
	case r.Failed && !anyFailed:
		return nil, fleet.Errorf(fleet.NotFound, "the command has not failed on any host").
			WithHint("check its status with: fleet command show %s", old.CommandId)
	case len(gone) > 0 && len(nodes) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "the command's hosts are no longer in the fleet: %s", nodeset.Fold(gone))
	case !anyWanted:
		return nil, fleet.Errorf(fleet.NotFound, "the command was not sent to any of these hosts").
			WithHint("list its hosts with: fleet command show %s", old.CommandId)
	case len(nodes) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "the command has not failed on any of these hosts").
			WithHint("check its status with: fleet command show %s", old.CommandId)
	}

	hosts := targets.Named(nodes)
	return hosts, hosts.Restrict(ctx, api, need)
}

// IsFinal reports whether an invocation of this status has ended.
func IsFinal(status string) bool {
	return !slices.Contains([]string{"Pending", "InProgress", "Delayed", "Cancelling"}, status)
}
