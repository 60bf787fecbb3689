package engine

// The parameters that templates read on hosts are limited by the roles of a run.

import (
	"fleet/node/document"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// checkTemplateReads denies a command whose templates can pass the function param a name outside
// the paths of the operator whose permissions the run has.
func (r *run) checkTemplateReads(b *bound) error {
	// Below the level, a voter that checked templates would derive other records than the rest.
	if !r.owner.Limited() || r.Features() < entry.Level7 {
		return nil
	}

	readsOf := document.TemplateReads
	if r.Features() < entry.Level8 {
		readsOf = document.OldTemplateReads // hosts then reject param in the templates that it skips
	}
	names, err := readsOf(b.document, b.req.Parameters)
	if err != nil {
		return err
	}
	return policy.Of(r.owner).CheckTemplateReads(b.need, names)
}
