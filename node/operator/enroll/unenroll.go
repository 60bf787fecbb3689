package enroll

// This file removes fleet from hosts. A host that leaves a remaining fleet is first removed from it, so
// an interruption leaves a host that can do nothing, and whose files a repeated run deletes. For the
// removal of a whole fleet, see wholefleet.go.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// UnenrollOptions describes a removal. Options.New and Options.OpenFirewall do not apply.
type UnenrollOptions struct {
	Options

	// WholeFleet removes every member. Those that are not among the targets get one from TargetFor.
	WholeFleet bool
	TargetFor  func(name string) Target

	// Force continues without a fleet that does not respond, and without members that fail the checks.
	Force bool

	// Context names the credential in Credentials, which is deleted with the whole fleet. It is empty
	// if the credential is stored elsewhere.
	Credentials credentials.Dir
	Context     string

	// Confirm gets the result of the checks, and returns an error to change nothing.
	Confirm func(plan *Result) error
}

// An unenrollment is the state of one removal.
type unenrollment struct {
	*enrollment
	options UnenrollOptions

	members []fleet.NodeView

	// These are for the whole fleet.
	pending        *pendingRemoval
	membersUnknown bool // it did not respond, so there may be more members than the targets
	fleetRemoved   bool
}

// Unenroll removes fleet from the targets. Its results are like those of Run.
func Unenroll(ctx context.Context, o UnenrollOptions) (*Result, error) {
	if err := CheckHostCount(len(o.Targets)); err != nil {
		return nil, err
	}

	u := &unenrollment{enrollment: &enrollment{Options: o.Options}, options: o}
	for _, target := range o.Targets {
		u.hosts = append(u.hosts, &host{Target: target})
	}
	defer u.close()

	run := u.removeSome
	if o.WholeFleet {
		run = u.removeWholeFleet
	}
	err := run(ctx)
	if len(u.hosts) == 0 {
		return nil, err
	}

	// A host finishes its step without the connection, so "unfinished" does not mean that it was spared.
	if cutOff := u.where(func(h *host) bool { return h.removal.begun && !h.removal.done }); len(cutOff) > 0 {
		u.warn("the removal had already begun on "+foldNames(cutOff)+", and continues there", "")
	}
	return u.result(), err
}

// removeSome removes hosts from a fleet that remains.
func (u *unenrollment) removeSome(ctx context.Context) error {
	if err := u.inspect(ctx, u.remaining()); err != nil {
		return err
	}
	if err := u.checkMemberships(ctx); err != nil {
		return err
	}

	hosts := u.where((*host).hasFleet)
	leaving := u.where(func(h *host) bool { return h.wasMember })
	if len(leaving) > 0 {
		var err error
		ctx, err = u.api.Review(ctx, func(ctx context.Context) error {
			_, err := access.RemoveNodes(ctx, u.api, operator.Map(leaving, func(h *host) fleet.NodeView { return h.member }))
			return err
		})
		if err != nil {
			return err
		}
	}
	if proceed, err := u.confirm(hosts); !proceed {
		return err
	}

	for _, h := range leaving {
		if _, err := access.RemoveNodes(ctx, u.api, []fleet.NodeView{h.member}); err != nil {
			h.Err = fmt.Errorf("remove it from the fleet: %w", err)
		}
	}
	return u.forEach(ctx, "removing fleet from", u.where((*host).hasFleet), removeFleet)
}

// inspect finds what fleet has on each host.
func (u *unenrollment) inspect(ctx context.Context, hosts []*host) error {
	return u.forEach(ctx, "checking", hosts, func(ctx context.Context, h *host) error {
		if err := h.planRemoval(ctx, u.Binaries); err != nil {
			return err
		}
		if h.isEnrolled() && h.removal.Fleet != u.Credential.Fleet {
			return fleet.Errorf(fleet.Conflict, "it belongs to another fleet: %s (%s)", h.removal.FleetName, h.removal.Fleet).
				WithHint("select that fleet with --context; if it no longer exists, run on the host: fleet uninstall --purge --force")
		}
		return nil
	})
}

// confirm reports whether to remove fleet from the hosts.
func (u *unenrollment) confirm(hosts []*host) (proceed bool, _ error) {
	for _, h := range u.remaining() {
		h.checked = true
	}
	u.reportWarnings()
	if u.DryRun {
		return false, nil
	}
	if len(hosts) == 0 {
		return true, nil
	}

	plan := u.resultWith(Ready)
	err := u.options.Confirm(plan)
	return err == nil, err
}

// listMembers connects to the fleet, and sets u.members.
func (u *unenrollment) listMembers(ctx context.Context) (*targets.Access, error) {
	if err := u.connect(ctx, u.remaining()); err != nil {
		return nil, err
	}
	members, err := targets.Describe(ctx, u.api, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}
	u.members = members
	return targets.AccessOf(ctx, u.api)
}

// checkMemberships finds the hosts that the fleet must forget, and fails those that may not leave it.
func (u *unenrollment) checkMemberships(ctx context.Context) error {
	enrolled := u.where((*host).isEnrolled)
	if len(enrolled) == 0 {
		return nil
	}

	roles, err := u.listMembers(ctx)
	switch {
	case isUnreachable(err) && u.options.Force:
		for _, h := range enrolled {
			h.Err = h.leaveUnregistered()
		}
		return nil
	case isUnreachable(err):
		return fleet.Errorf(fleet.NoQuorum, "%w", err).WithHint("to remove fleet from the hosts anyway, add --force")
	case err != nil:
		return err
	}

	for _, h := range enrolled {
		h.Err = u.checkMembership(h, roles)
	}
	return nil
}

func (u *unenrollment) checkMembership(h *host, roles *targets.Access) error {
	i := slices.IndexFunc(u.members, func(member fleet.NodeView) bool { return member.InstanceId == h.removal.Node })
	switch {
	case i < 0 && roles.HidesHosts():
		return fleet.Errorf(fleet.Denied, "it has joined this fleet, but is outside your roles or was removed").
			WithHint("leave it out, or ask an administrator to unenroll it")
	case i < 0:
		return nil // it was removed, and has not learned that yet
	case h.removal.Copy:
		return h.leaveUnregistered() // the registration may belong to another machine
	case u.members[i].Role != fleet.RoleNameAgent || u.api.Trust().HasVoter(h.removal.Node):
		return h.voterError()
	}

	if err := roles.Check(policy.Request{Operation: ops.DeregisterManagedInstance.Name}, &u.members[i]); err != nil {
		return err
	}
	h.member, h.wasMember = u.members[i], true
	h.removal.Removes = append(h.removal.Removes, "its membership in fleet "+h.removal.FleetName)
	return nil
}

// leaveUnregistered plans a removal of which the fleet does not learn.
func (h *host) leaveUnregistered() error {
	switch {
	case h.removal.Voter && h.removal.Copy:
		return fleet.Errorf(fleet.Conflict, "it has the data of the voter %s, from another machine", h.removal.NodeName).
			WithHint("if it is a clone and the original still exists, run on it: fleet uninstall --purge --force")
	case h.removal.Voter:
		return h.voterError()
	}

	h.removal.Keeps = append(h.removal.Keeps,
		fmt.Sprintf("the member %s; unless another machine has that identity, run: fleet node rm %s", h.removal.NodeName, h.removal.Node))
	return nil
}

func (h *host) voterError() error {
	return fleet.Errorf(fleet.Conflict, "it is a voter, which the fleet needs for its quorum").
		WithHint("to see how to remove or replace a voter, run: fleet help quorum remove; to remove the whole fleet, run: fleet unenroll --all")
}

func (u *unenrollment) result() *Result {
	if u.DryRun {
		return u.resultWith(Ready)
	}
	return u.resultWith(Unfinished)
}

// resultWith returns the result, in which the hosts that still have fleet are in the given state.
func (u *unenrollment) resultWith(notRemoved State) *Result {
	result := &Result{FleetRemoved: u.fleetRemoved}
	for _, h := range u.hosts {
		row := HostResult{Host: h.Name, Name: h.removal.NodeName, InstanceId: h.removal.Node, State: Unfinished}
		switch {
		case h.failed():
			row.State, row.Error, row.Hint = Failed, h.Err.Error(), fleet.HintOf(h.Err)
		case h.removal.done:
			row.State = Removed
		case h.checked && !h.hasFleet():
			row.State = Absent
		case h.checked:
			row.State = notRemoved
		}

		if row.State != Failed {
			row.Changes = &Changes{Stops: h.removal.Stops, Removes: h.removal.Removes, Keeps: h.removal.Keeps}
		}
		result.Hosts = append(result.Hosts, row)
	}
	return result
}
