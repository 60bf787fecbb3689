package targets

import (
	"cmp"

	"fleet/node/spec/policy"
)

// Predict returns the denial that Restrict would return, without recording an attempt in
// the audit trail. It is for previews of a selection that Resolve returned.
func (s *Selection) Predict(r policy.Request) error {
	var first error
	allowed := false
	for _, n := range s.Nodes {
		err := s.access.Check(r, &n)
		if err != nil && s.explicit[n.InstanceId] {
			return err
		}
		first = cmp.Or(first, err)
		allowed = allowed || err == nil
	}

	if allowed {
		return nil
	}
	return first
}
