package engine

// The parameters that templates read on hosts are limited by the roles of a run.

import (
	"fleet/node/document"
	"fleet/node/spec/policy"
)

// checkTemplateReads denies a command whose templates can pass the function param a name outside
// the paths of the operator whose permissions the run has.
func (r *run) checkTemplateReads(b *bound) error {
	if !r.owner.Limited() {
		return nil
	}

	names, err := document.TemplateReads(b.document, b.req.Parameters)
	if err != nil {
		return err
	}
	return policy.Of(r.owner).CheckTemplateReads(b.need, names)
}
