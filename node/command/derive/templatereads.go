package derive

// The parameters that templates read on hosts are limited by the roles of a run.

import (
	"fleet/node/document"
	"fleet/node/spec/policy"
)

// templateReadsLevel is the first feature level at which all voters check templates. Below it,
// a voter that checked them would derive other records and lists than the rest.
const templateReadsLevel uint32 = 7

// checkTemplateReads denies a command whose templates can pass the function param a name outside
// the paths of the operator whose permissions the run has.
func (r *run) checkTemplateReads(b *bound) error {
	if !r.owner.Limited() || r.Features() < templateReadsLevel {
		return nil
	}

	names, err := document.TemplateReads(b.document, b.req.Parameters)
	if err != nil {
		return err
	}

	may := policy.Of(r.owner)
	for _, name := range names {
		if err := may.Check(policy.Request{Operation: policy.ReadParameters, Name: name}); err != nil {
			return err
		}
	}
	return nil
}
