package coverage

import (
	"context"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
)

// checkSecrets fills in Work.ungranted with the hosts that need a secret, but cannot read it.
//
// A host can read a secret only if a grant for the secret's path selects that host. Work, such as a
// window or an association, selects its hosts independently of grants. It consists of parts, each
// with its own hosts and secrets.
func (s *Survey) checkSecrets(ctx context.Context) error {
	for _, w := range s.Work {
		if w.Stopped != "" {
			continue
		}

		partsBySecret := map[string]engine.Parts{}
		for _, p := range w.Parts {
			for _, secret := range p.Secrets {
				partsBySecret[secret] = append(partsBySecret[secret], p)
			}
		}

		w.ungranted = map[string][]*fleet.Node{}
		for secret, parts := range partsBySecret {
			if err := ctx.Err(); err != nil {
				return err
			}
			readers := s.readersOf(secret)
			for _, n := range s.nodes {
				needsSecret := parts.Reach(n) == engine.Covered
				if needsSecret && readers.Reach(n) != engine.Covered {
					w.ungranted[secret] = append(w.ungranted[secret], n)
				}
			}
		}
	}
	return nil
}

// readersOf returns the host selections of all active grants for a secret. The survey lists each
// grant as a Work whose name is the granted path.
func (s *Survey) readersOf(secret string) (readers engine.Parts) {
	for _, w := range s.Work {
		isActiveGrant := w.Type.Name == fleet.GrantType && w.Stopped == ""
		if isActiveGrant && fleet.Covers(w.Name, secret) {
			readers = slices.Concat(readers, w.Parts)
		}
	}
	return readers
}
