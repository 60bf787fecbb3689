package enroll

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// A permissionCheck predicts whether the voters will let the operator join and test a host. It
// enforces nothing, and misses label keys that other roles reserve, which the operator cannot read.
type permissionCheck struct {
	may         *policy.Permissions
	testCommand policy.Request
	members     map[fleet.NodeID]policy.Host // those that the operator can list
}

// checkPermissions fails the hosts that the operator may not enroll. It follows checkIdentities.
func (e *enrollment) checkPermissions(ctx context.Context, members []fleet.NodeView) error {
	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, e.api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return err
	}
	command, err := newTestCommand()
	if err != nil {
		return err
	}
	if _, err := command.BindDocument(ctx, e.api); err != nil {
		return err
	}

	check := permissionCheck{
		may:         policy.Of(&fleet.Operator{Name: caller.Operator, May: caller.May, Held: caller.Roles}),
		testCommand: command.Permission(),
		members:     map[fleet.NodeID]policy.Host{},
	}
	for _, member := range members {
		isVoter := e.api.Trust().HasVoter(member.InstanceId)
		check.members[member.InstanceId] = policy.Host{Labels: member.Labels, Voter: isVoter}
	}

	for _, h := range e.remaining() {
		h.Err = check.judge(h)
	}
	return nil
}

func (c permissionCheck) judge(h *host) error {
	if h.wasMember {
		return c.checkOn(c.members[h.facts.Node], c.testCommand)
	}

	// An enrolled host that the fleet does not list was removed, but only if the list is complete.
	if h.enrolled() && !c.may.Unlimited(policy.ReadHosts) {
		return fleet.Errorf(fleet.Denied, "it has joined this fleet, but is outside your roles or was removed").
			WithHint("leave it out, or ask an administrator to enroll it")
	}

	newHost := policy.Host{Labels: h.Labels}
	if err := c.checkOn(newHost, policy.Request{Operation: ops.CreateActivation.Name}); err != nil {
		return fleet.Errorf(fleet.Denied, "%w", err).
			WithHint("see fleet whoami; if your role requires labels, add them with --set-label")
	}
	return c.checkOn(newHost, c.testCommand)
}

func (c permissionCheck) checkOn(target policy.Host, request policy.Request) error {
	target.Name = "this host" // hosts with the same error are reported together
	request.Host = &target
	return c.may.Check(request)
}
