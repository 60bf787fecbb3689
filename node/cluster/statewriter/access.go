package statewriter

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (c *Control) createLease(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseCreateLease(body)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkGrantable(req.May), c.requireAccessLevel(ctx, body)); err != nil {
		return nil, err
	}
	l, err := proposeAs[*state.Lease](ctx, c, &entry.CreateLease{Authority: c.authority(body, proof)})
	if err != nil {
		return nil, err
	}
	view := LeaseView(c.cfg.FSM.Store().View, l, c.cfg.Now().UnixNano())
	c.cfg.Logger.Info("lease issued", "lease", l.Name, "key", view.Key, "parent", l.Parent, "may", l.May, "roles", l.Roles)
	return json.Marshal(fleet.CreateLeaseResult{Lease: view})
}

func (c *Control) revokeLease(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := c.propose(ctx, &entry.RevokeLease{Authority: c.authority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(fleet.RevokeLeaseResult{})
}

// LeaseView returns a lease as the API shows it.
func LeaseView(v state.View, l *state.Lease, now int64) fleet.LeaseView {
	view := fleet.LeaseView{
		Name: l.Name, Key: l.Key.Text(), Parent: l.Parent, May: l.May, Roles: l.Roles,
		Created: fleet.InstantOf(l.Created), Until: fleet.InstantOf(l.Until), Status: v.LeaseStatus(l, now), Request: l.Execution, Login: l.Login,
		Creator: l.Creator,
	}
	o, err := v.Principal(l.Name, l.Key.ID())
	switch {
	case view.Status != fleet.LeaseSuspended:
	case err != nil:
		view.Reason = strings.TrimPrefix(err.Error(), fmt.Sprintf("lease %q is suspended: ", l.Name))
	default:
		view.Reason = o.Expiry()
	}
	if err == nil && !o.EndsWithParent { // a role's MaxDuration can shorten it
		view.Until = fleet.InstantOf(o.Until)
	}
	return view
}

// requireAccessLevel keeps a request or role from voters that cannot read it.
func (c *Control) requireAccessLevel(ctx context.Context, body []byte) error {
	if c.cfg.FSM.Store().Features() >= entry.AccessLevel || !entry.NeedsAccessLevel(body) {
		return nil
	}
	return c.requireLevel(ctx, entry.AccessLevel)
}

// checkRole rejects a role with an unknown operation.
func checkRole(name string, content []byte) error {
	role, err := policy.Parse(name, content)
	if err != nil {
		return err
	}
	for _, rule := range role.Rules {
		if err := checkGrantable(rule.Operations); err != nil {
			return err
		}
	}
	return nil
}

// mayRunSomewhere denies a request that the signer's roles allow on no host. It runs before
// the document is read, because later errors would reveal whether the document exists and
// which parameters it has.
func (c *Control) mayRunSomewhere(req *entry.SendCommandV1, proof []byte) error {
	by, err := c.signer(proof)
	if err != nil || !by.Limited() {
		return err
	}
	if _, set := req.Parameters[document.CheckNeedsUpgrade]; set { // a voter on 0.3.0 would deny what this one applies
		return policy.Denied("the parameter %s is reserved", document.CheckNeedsUpgrade)
	}
	r := req.Permission()
	r.Partial = true
	return policy.Of(by).Check(r)
}

// checkSecrets denies a role holder's command if it would make a host decrypt a secret outside
// their paths. Apply does not read documents, so it cannot see a secret reference that appears
// only after values are unescaped or joined, or that a template reads with the function param.
func (c *Control) checkSecrets(req *entry.SendCommandV1, doc *document.Document, proof []byte) error {
	by, err := c.signer(proof)
	if err != nil || !by.Limited() {
		return err
	}
	names, err := document.SecretsOf(doc, req.Parameters)
	if err != nil {
		return err
	}
	readByTemplates, err := document.TemplateReads(doc, req.Parameters)
	if err != nil {
		return err
	}

	may := policy.Of(by)
	for _, name := range slices.Concat(names, readByTemplates) {
		if err := may.Check(policy.Request{Operation: policy.ReadParameters, Name: name}); err != nil {
			return err
		}
	}
	return nil
}

// checkEligibleTargets applies the exclusion of voters to eligible hosts, which also store
// the whole log. Apply cannot do that: only Raft's configuration lists them.
func (c *Control) checkEligibleTargets(ctx context.Context, req *entry.SendCommandV1, e *entry.SendCommand) error {
	by, err := c.signer(e.Proof)
	if err != nil || !by.Limited() {
		return err
	}
	eligible, err := c.Eligible(ctx)
	if err != nil || len(eligible) == 0 {
		return err
	}
	cmd, _ := c.cfg.FSM.Try(e).Value.(*fleet.Command)
	for _, id := range eligible {
		host := c.cfg.FSM.Store().Host(id)
		if cmd == nil || host == nil || !slices.Contains(cmd.Targets, id) {
			continue
		}
		r := req.Permission()
		r.Host, host.Voter = host, true
		if !policy.Of(by).Allows(r) {
			return policy.Denied("operator %q may not %s on %s: it is eligible to vote and stores the log, and their roles exclude voters", by.Name, r.Operation, host.Name).Because(fleet.MissingPermission.For(r.Operation))
		}
	}
	return nil
}
