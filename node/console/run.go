package console

// The form that runs a command. The page first requests a preview, which validates the fields and
// binds the command: it fixes the document and the hosts. The preview returns a fingerprint of the
// bound command. Sending binds the form again, and proceeds only if the fingerprint is the same,
// so that exactly what the operator reviewed is run.

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/operator/approvals"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

var runRoutes = []Route{
	read("run.documents", runListDocuments),
	read("run.document", runGetDocument),
	action("run.preview", runPreview),
	action("run.send", runSend),
}

func runPreview(ctx context.Context, c *caller, f runForm) (p runPlan, _ error) {
	nodes, notes, err := p.prepare(ctx, c, f, forPreview)
	if err != nil {
		// The call succeeds, so that the page still gets p.Fields and p.Accounts.
		p.Problem = problemOf(err)
		if fleet.KindOf(err) == fleet.Denied {
			p.Approved = c.findApprovedAccess(ctx, f)
		}
		return p, nil
	}
	if len(nodes) == 0 {
		return p, nil
	}

	preview, err := c.preview(ctx, &targets.Selection{Nodes: nodes, Notes: notes})
	if err != nil {
		return p, err
	}
	p.Targets = &preview
	if p.command != nil {
		p.Fingerprint = p.command.Fingerprint()
		p.Warning = p.command.PatchWarning()
		p.AsRoot = p.command.Permission().Account == "root"

		// A click is easier to make by accident than a command line, so the page asks sooner.
		rootOnSeveral := p.AsRoot && len(nodes) > 1
		p.Confirm = rootOnSeveral || p.Warning != "" || run.NeedsConfirmation(c.api, len(nodes))
	}
	return p, nil
}

// findApprovedAccess returns temporary access of the caller that allows a form, or nil. It only
// adds a suggestion to a denial, so it ignores errors: the denial is still correct.
func (c *caller) findApprovedAccess(ctx context.Context, f runForm) *approvals.Lease {
	leases, err := c.keys.Usable(ctx, c.api)
	if err != nil {
		return nil
	}

	for _, lease := range leases {
		holder, err := c.userForLease(ctx, lease.Name)
		if err != nil {
			continue
		}
		var trial runPlan
		if _, _, err := trial.prepare(ctx, &caller{holder, holder.live}, f, forPreview); err == nil {
			return &lease
		}
	}
	return nil
}

func runSend(ctx context.Context, c *caller, f runForm) (id string, _ error) {
	var p runPlan
	if _, _, err := p.prepare(ctx, c, f, forSending); err != nil {
		return "", err
	}
	if p.command == nil || p.command.Fingerprint() != f.Fingerprint {
		return "", fleet.Errorf(fleet.Conflict,
			"nothing was run: the hosts, the document or its stored parameters changed after the preview").
			WithHint("check the new preview, then run the command again")
	}

	sent, err := p.command.Pinned().Send(ctx, c.api)
	return sent.CommandId, err
}
