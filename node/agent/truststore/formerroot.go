package truststore

// A restore cannot tell that its root key was rotated if the backup is older than the rotation
// and all hosts are off. The fleet then splits when they return: they reject the former key, and
// the restored voter rejects their older epoch. Only an operator with the newer key can end that.

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/warning"
)

// hasLaterRoot reports whether a valid successor of held's root key has signed other.
func hasLaterRoot(held, other *identity.Trust) bool {
	return other.Succession.Changes() > held.Succession.Changes() && held.CheckRoot(other.Succession) == nil
}

// Warnings reports that another host has shown a successor of this host's root key.
func (s *Store) Warnings() []fleet.Warning {
	other := s.laterRoot.Load()
	if other == nil || !hasLaterRoot(s.cfg.Self.Trust(), other) {
		return nil
	}
	key := other.Succession.Key(s.cfg.Self.Info().Root())
	return []fleet.Warning{warning.RootKeyReplaced.With(key.Fingerprint())}
}
