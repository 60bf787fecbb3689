package upgradecheck

// The rules by which a feature level denies work that lower levels allow. Each calls the check that
// the voters make from that level on.

import (
	"errors"

	"fleet/node/document"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// A rule adds to a report the commands that its feature level denies, and those that it cannot judge.
type rule struct {
	level uint32
	check func(work *standingWork, r *Report)
}

// rules has every such rule since release 0.4.0, because an upgrade can skip releases.
var rules = []rule{
	{entry.Level7, checkTemplateReads},
	{entry.Level7, checkIndirectValues},
	{entry.Level8, checkQuotedValues},
	{entry.Level8, checkGrantedLabels},
}

// checkTemplateReads finds the templates that read parameters outside their owner's paths.
func checkTemplateReads(work *standingWork, r *Report) {
	denials := map[*command]*policy.TemplateDenial{}
	pathsOfRole := map[string][]string{}
	for _, c := range work.commands {
		err := templateReadsError(c)
		if denial, denied := errors.AsType[*policy.TemplateDenial](err); denied {
			denials[c] = denial
			pathsOfRole[denial.Fix.Role] = append(pathsOfRole[denial.Fix.Role], denial.Fix.Paths...)
		} else if err != nil {
			r.addUnchecked(c, err)
		}
	}

	// All work of a role gets the same fix, because a second one would conflict with the first.
	for _, c := range work.commands {
		if denial := denials[c]; denial != nil {
			fix := denial.Fix
			fix.Paths = pathsOfRole[fix.Role]
			r.addStop(c, denial, fix.Remedy())
		}
	}
}

func templateReadsError(c *command) error {
	if !c.owner.Limited() {
		return nil
	}

	req, doc, err := c.bind()
	if err != nil {
		return err
	}
	names, err := document.TemplateReads(doc, req.Parameters)
	if err != nil {
		return err
	}

	send := entry.SendCommandV1{DocumentName: req.DocumentName, DocumentHash: req.DocumentHash, Parameters: req.Parameters, RunAs: req.RunAs}
	return policy.Of(c.owner).CheckTemplateReads(send.Permission(), names)
}

// checkIndirectValues finds the runbook steps in which an untrusted value can become code by a way
// that only document.TrackIndirect follows.
func checkIndirectValues(work *standingWork, r *Report) {
	const remedy = "change the script so that it does not run the value; then store the runbook again with: fleet runbook put FILE"

	for _, c := range work.commands {
		if c.step == nil {
			continue
		}
		if err := untrustedValueError(c, document.TrackDirect); err != nil {
			r.addUnchecked(c, err)
		} else if err := untrustedValueError(c, document.TrackIndirect); err != nil {
			r.addStop(c, err, remedy)
		}
	}
}

func untrustedValueError(c *command, tracking document.Tracking) error {
	sent, err := c.step.Command(c.scope, tracking)
	if err != nil || len(sent.Data) == 0 {
		return err
	}

	req, doc, err := c.bind()
	if err != nil {
		return err
	}
	return document.CheckDataWith(doc, req.Parameters, sent.Data, tracking)
}
