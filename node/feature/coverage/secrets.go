package coverage

import (
	"context"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
)

// checkSecrets finds the hosts on which work uses a secret that no grant gives them.
func (s *Survey) checkSecrets(ctx context.Context) error {
	for _, w := range s.Work {
		users := map[string]engine.Parts{}
		for _, p := range w.Parts {
			for _, secret := range p.Secrets {
				users[secret] = append(users[secret], p)
			}
		}
		if w.Stopped != "" {
			continue
		}
		w.ungranted = map[string][]*fleet.Node{}
		for secret, parts := range users {
			if err := ctx.Err(); err != nil {
				return err
			}
			readers := s.readersOf(secret)
			for _, n := range s.nodes {
				if parts.Reach(n) == engine.Covered && readers.Reach(n) != engine.Covered {
					w.ungranted[secret] = append(w.ungranted[secret], n)
				}
			}
		}
	}
	return nil
}

func (s *Survey) readersOf(secret string) (readers engine.Parts) {
	for _, w := range s.Work {
		if w.Type.Name == fleet.GrantType && w.Stopped == "" && fleet.Covers(w.Name, secret) {
			readers = slices.Concat(readers, w.Parts)
		}
	}
	return readers
}
