package targets

import "fleet/node/spec/policy"

// Predict returns the denial that Restrict would return, without recording an attempt in
// the audit trail. It is for previews of a selection that Resolve returned.
//
// A request is denied if the caller's roles forbid it on a host that the user named explicitly, or on
// every host. Other forbidden hosts, such as those that a label matched, are only skipped.
func (s *Selection) Predict(r policy.Request) error {
	var firstDenial error
	anyAllowed := false
	for _, n := range s.Nodes {
		denial := s.access.Check(r, &n)
		switch {
		case denial == nil:
			anyAllowed = true
		case s.explicit[n.InstanceId]:
			return denial
		case firstDenial == nil:
			firstDenial = denial
		}
	}

	if anyAllowed {
		return nil
	}
	return firstDenial
}
