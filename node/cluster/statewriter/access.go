package statewriter

// This file issues leases, and checks permissions before a request is written to the log.
// A lease is a temporary key with some of the permissions of its parent, the operator who issued it.
//
// Every voter checks permissions again when it applies the log entry (Apply, in package raftfsm).
// The checks here cover what Apply cannot see, such as a document's content or Raft's configuration.
// They concern only limited operators, whose permissions all come from roles.

import (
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

func (w *Writer) createLease(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseCreateLease(body)
	if err != nil {
		return nil, err
	}
	if err := checkGrantable(req.May); err != nil {
		return nil, err
	}

	l, err := proposeAs[*state.Lease](ctx, w, &entry.CreateLease{Authority: w.newAuthority(body, proof)})
	if err != nil {
		return nil, err
	}
	view := LeaseView(w.cfg.FSM.Store().View, l, w.cfg.Now().UnixNano())
	w.cfg.Logger.Info("lease issued", "lease", l.Name, "key", view.Key, "parent", l.Parent, "may", l.May, "roles", l.Roles)
	return json.Marshal(fleet.CreateLeaseResult{Lease: view})
}

func (w *Writer) revokeLease(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := w.propose(ctx, &entry.RevokeLease{Authority: w.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(fleet.RevokeLeaseResult{})
}

// LeaseView returns a lease as the API shows it.
func LeaseView(v state.View, l *state.Lease, now int64) fleet.LeaseView {
	view := fleet.LeaseView{
		Name:    l.Name,
		Key:     l.Key.Text(),
		Parent:  l.Parent,
		May:     l.May,
		Roles:   l.Roles,
		Created: fleet.InstantOf(l.Created),
		Until:   fleet.InstantOf(l.Until),
		Status:  v.LeaseStatus(l, now),
		Request: l.Execution,
		Login:   l.Login,
		Creator: l.Creator,
		Account: v.AccountOf(l.Holder()),
	}

	// Both a logout and a revocation set Revoked, but only a revocation sets Withdrawn.
	view.LoggedOut = l.Login != nil && l.Revoked != 0 && l.Withdrawn == 0
	suspended := view.Status == fleet.LeaseSuspended

	// Principal fails for a lease that cannot be used now. Such a lease is still shown.
	holder, err := v.Principal(l.Name, l.Key.ID())
	if err != nil {
		if suspended {
			// The view already has the name and the status, so keep only the cause.
			prefix := fmt.Sprintf("lease %q is suspended: ", l.Name)
			view.Reason = strings.TrimPrefix(err.Error(), prefix)
		}
		return view
	}

	if suspended {
		view.Reason = holder.Expiry()
	}
	view.Until = fleet.InstantOf(holder.Until) // the parent's expiry and a role's MaxDuration can shorten the lease
	return view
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
func (w *Writer) mayRunSomewhere(req *entry.SendCommandV1, proof []byte) error {
	by, err := w.signer(proof)
	if err != nil {
		return err
	}
	if !by.Limited() {
		return nil
	}

	// Only the voters add this marker, to the commands that they derive.
	if _, set := req.Parameters[document.CheckNeedsUpgrade]; set {
		return policy.Denied("the parameter %s is reserved", document.CheckNeedsUpgrade)
	}

	r := req.Permission()
	r.Partial = true // the hosts are not known yet, so ignore the limits on them
	return policy.Of(by).Check(r)
}

// checkSecrets denies a role holder's command if it would make a host decrypt a secret outside
// their paths. Apply does not read documents, so it cannot see a secret reference that appears
// only after values are unescaped or joined, or that a template reads with the function param.
func (w *Writer) checkSecrets(req *entry.SendCommandV1, doc *document.Document, proof []byte) error {
	by, err := w.signer(proof)
	if err != nil {
		return err
	}
	if !by.Limited() {
		return nil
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
	for _, name := range names {
		if err := may.Check(policy.Request{Operation: policy.ReadParameters, Name: name}); err != nil {
			return err
		}
	}
	return policy.WithTemplateRemedy(may.CheckTemplateReads(req.Permission(), readByTemplates))
}

// checkQuoting denies a role holder's command with a value that has shell syntax, unless it has the marker
// for that. An old host that the leader has not yet heard from then rejects it, instead of running the value.
func (w *Writer) checkQuoting(req *entry.SendCommandV1, doc *document.Document, proof []byte) error {
	by, err := w.signer(proof)
	if err != nil {
		return err
	}
	if !by.Limited() {
		return nil
	}
	return document.RequireQuotingMarker(doc, req.Parameters)
}

// finalCheck returns a function that runs checkEligibleTargets for a command, or nil if none is needed.
//
// The function must see the same state as Apply will. Otherwise a concurrent change of labels could
// add an eligible host to the command's targets. All other entries wait while it runs, so it is
// omitted where it cannot fail.
func (w *Writer) finalCheck(ctx context.Context, body entry.Body) func() error {
	e, isCommand := body.(*entry.SendCommand)
	if !isCommand {
		return nil
	}

	// If either lookup fails, the check repeats it and reports the error.
	if eligible, err := w.Eligible(ctx); err == nil && len(eligible) == 0 {
		return nil
	}
	if by, err := w.signer(e.Proof); err == nil && !by.Limited() {
		return nil
	}

	return func() error {
		req, err := entry.ParseSendCommand(e.Request)
		if err != nil {
			return err
		}
		return w.checkEligibleTargets(ctx, req, e)
	}
}

// checkEligibleTargets denies a command for an eligible host if the signer could not send it to a voter.
//
// Roles can exclude voters, because voters store the whole log. An eligible host is a standby for a
// voter, and stores the log too. Apply treats it as an ordinary host, because only Raft's
// configuration lists eligible hosts.
func (w *Writer) checkEligibleTargets(ctx context.Context, req *entry.SendCommandV1, e *entry.SendCommand) error {
	by, err := w.signer(e.Proof)
	if err != nil {
		return err
	}
	if !by.Limited() {
		return nil
	}

	eligible, err := w.Eligible(ctx)
	if err != nil {
		return err
	}
	if len(eligible) == 0 {
		return nil
	}

	cmd, err := w.resolveCommand(ctx, e)
	if err != nil {
		return err
	}

	for _, id := range eligible {
		host := w.cfg.FSM.Store().Host(id)
		if host == nil || !slices.Contains(cmd.Targets, id) {
			continue
		}

		// Apply chooses the Unix groups of the signer's personal account as for an ordinary host.
		// The roles must also permit those groups on a voter.
		groups := policy.Of(by).Groups(*host)

		// Check the permission as if the host were a voter.
		host.Voter = true
		r := req.Permission()
		r.Host = host
		exceedsGroups := req.RunAs == fleet.Personal && policy.Of(by).MissingGroup(*host, groups) != ""
		if !policy.Of(by).Allows(r) || exceedsGroups {
			return policy.Denied("operator %q may not %s on %s: it is eligible to vote and stores the log, and their roles exclude voters",
				by.Name, r.Operation, host.Name).
				Because(fleet.MissingPermission.For(r.Operation))
		}
	}
	return nil
}
