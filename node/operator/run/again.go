package run

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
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
	"fleet/node/spec/unsealed"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// Rerun describes how a repeated command differs from the original.
type Rerun struct {
	Failed  bool          // only on the hosts that did not succeed
	Sets    []string      // only on those of its hosts that are in these node sets
	Timeout time.Duration // 0 keeps the original timeout

	// User, Comment and Notify are ignored. Empty limits keep their original values.
	Options
}

// Again returns a command that repeats old and is ready to send, and notes for the user.
// invocations has the status of old on each of its hosts. Labels are evaluated again. Patching
// uses each host's current baseline, unless the original named one.
func Again(ctx context.Context, api *client.Client, old ssm.Command, invocations []ssm.CommandInvocation,
	r Rerun) (*Command, []string, error) {
	if err := checkRepeatable(&old); err != nil {
		return nil, nil, err
	}

	parameters := map[string][]string{}
	maps.Copy(parameters, old.Parameters)
	delete(parameters, fleet.InputParameter) // see reuseInput
	if r.Timeout != 0 {
		parameters["executionTimeout"] = Seconds(r.Timeout)
	}

	_, hasUnsealedInput := parameters[unsealed.ShownParameter]
	delete(parameters, unsealed.ShownParameter)

	deliverWithin := r.DeliverWithin
	isPatchCommand := document.Patches(old.DocumentName)
	if isPatchCommand {
		// Bind adds two parameters to a patch command: the hosts' baselines, unless the operator chose
		// one, and the dates when updates were first seen. Drop those, so that it adds current values.
		if definition.IsBound(parameters["Baselines"]) {
			delete(parameters, "Baselines")
		}
		delete(parameters, "FirstSeen")
		if slices.Contains(parameters["Operation"], patchspec.Install) {
			deliverWithin = cmp.Or(deliverWithin, PatchDelivery)
		}
	}

	// A command that ran everywhere at once had no need to stop, so a new concurrency brings its own default.
	if r.Concurrency != "" && old.MaxConcurrency == fleet.Unlimited && old.MaxErrors == fleet.Unlimited {
		old.MaxErrors = DefaultMaxErrors(r.Concurrency)
	}

	notify, deletionNotes := withoutDeleted(ctx, api, old.Notify)
	c := Document(old.DocumentName+":"+old.DocumentVersion, parameters, Options{
		User:          old.RunAs,
		Comment:       old.Comment,
		DeliverWithin: deliverWithin,
		Notify:        notify,
		Destinations:  old.Destinations,
		Concurrency:   cmp.Or(r.Concurrency, old.MaxConcurrency),
		MaxErrors:     cmp.Or(r.MaxErrors, old.MaxErrors),
	})
	c.request.DocumentVersion = old.DocumentVersion
	c.skipsOffline = r.DeliverWithin == 0               // PatchDelivery is meant for hosts that reboot
	if _, err := c.BindDocument(ctx, api); err != nil { // the original command showed its warnings
		return nil, nil, err
	}
	if err := c.reuseInput(api, &old); err != nil {
		return nil, nil, err
	}

	hosts, err := r.selectHosts(ctx, api, old, invocations, c.Permission())
	if err != nil {
		return nil, nil, err
	}
	bindNotes, err := c.Bind(ctx, api, hosts)
	notes := slices.Concat(hosts.Notes, automationNotes(&old), deletionNotes, recipientNotes(notify, old.Destinations), bindNotes)
	if err != nil {
		return c, notes, err
	}
	if hasUnsealedInput { // readers of the new command must not see it either
		unsealed.Unmark(c.request.Parameters)
	}

	if isPatchCommand {
		original := carriedNames(old.Parameters["Baselines"])
		current := carriedNames(c.request.Parameters["Baselines"])
		if original != current {
			notes = append(notes, fmt.Sprintf("using the current stored baselines (%s); the original command used %s", current, original))
		}
	}
	return c, notes, nil
}

// checkRepeatable fails if sending a command's document again would not do what the command did.
func checkRepeatable(old *ssm.Command) error {
	released := old.Parameters[document.ReleaseDrain]
	redacted := old.Parameters[unsealed.RedactedParameter]
	switch {
	case len(redacted) > 0:
		return policy.Denied("%s cannot be rerun, because you may not read its input: %.200s", old.CommandId, strings.Join(redacted, ", ")).
			WithHint("ask %s to rerun it, or send it with your own --stdin or --env; its script is in: fleet command show %s",
				old.Operator, old.CommandId)
	case old.DocumentName == entry.SessionDocument:
		return operator.Usagef("%s is a session and cannot be rerun", old.CommandId).
			WithHint("open a new one with: fleet shell HOST")
	case old.DocumentName == document.Copy, old.DocumentName == document.Collect:
		return operator.Usagef("%s is a file copy and cannot be rerun", old.CommandId).
			WithHint("repeat the fleet cp command, which resumes it")
	case old.Parameters[document.DryRunOnly] != nil:
		return operator.Usagef("%s is a dry run and cannot be rerun", old.CommandId).
			WithHint("repeat the command that made it, such as fleet diff DIR --hosts")
	case len(released) > 0:
		return operator.Usagef("%s releases a drained host and cannot be rerun", old.CommandId).
			WithHint("repeat it with: fleet state run %.100s --release HOST", released[0])
	}
	return nil
}

// automationNotes warns that repeating a command of the voters omits what they did around it.
func automationNotes(old *ssm.Command) []string {
	if !fleet.IsDerivedID(old.CommandId) {
		return nil
	}
	return []string{"this repeats only the document, not the window, runbook or association that sent it; " +
		"to run an association's --before and --after scripts too, use: fleet state run NAME"}
}

// selectHosts selects the hosts on which to repeat old. If possible, it evaluates the original
// label selectors again. Otherwise it chooses among the hosts that old was sent to. need is the
// permission that the caller must have on each host.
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

	directory, err := targets.NewDirectory(ctx, api)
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

	selected, err := r.filterInvocations(old.CommandId, invocations, wanted)
	if err != nil {
		return nil, err
	}

	var nodes []fleet.NodeView
	var removed []string
	for _, i := range selected {
		if n := directory.Node(i.InstanceId); n != nil {
			nodes = append(nodes, *n)
		} else {
			removed = append(removed, cmp.Or(i.InstanceName, i.InstanceId))
		}
	}
	if len(nodes) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "the command's hosts are no longer in the fleet: %s", nodeset.Fold(removed))
	}

	hosts := targets.Named(nodes)
	return hosts, hosts.Restrict(ctx, api, need)
}

// filterInvocations returns the invocations on the wanted hosts, or on any host if wanted is empty.
// With r.Failed, it returns only those that have failed. If none is left, the error explains why.
func (r Rerun) filterInvocations(commandID string, all []ssm.CommandInvocation,
	wanted map[fleet.NodeID]string) ([]ssm.CommandInvocation, error) {
	if r.Failed && !slices.ContainsFunc(all, hasFailed) {
		return nil, fleet.Errorf(fleet.NotFound, "the command has not failed on any host").
			WithHint("check its status with: fleet command show %s", commandID)
	}

	var selected []ssm.CommandInvocation
	for _, i := range all {
		if _, isWanted := wanted[fleet.NodeID(i.InstanceId)]; isWanted || len(wanted) == 0 {
			selected = append(selected, i)
		}
	}
	if len(selected) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "the command was not sent to any of these hosts").
			WithHint("list its hosts with: fleet command show %s", commandID)
	}
	if !r.Failed {
		return selected, nil
	}

	failed := slices.DeleteFunc(selected, func(i ssm.CommandInvocation) bool { return !hasFailed(i) })
	if len(failed) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "the command has not failed on any of these hosts").
			WithHint("check its status with: fleet command show %s", commandID)
	}
	return failed, nil
}

func hasFailed(i ssm.CommandInvocation) bool { return IsFinal(i.Status) && i.Status != "Success" }

// IsFinal reports whether an invocation of this status has ended.
func IsFinal(status string) bool {
	return !slices.Contains([]string{"Pending", "InProgress", "Delayed", "Cancelling"}, status)
}
