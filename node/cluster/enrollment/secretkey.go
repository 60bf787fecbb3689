package enrollment

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/secrets"
	"fleet/raftfsm/state"
)

// secretKeyFor returns the next secret key for the voters of a recovered fleet, or nil if the
// fleet has none. Those hosts may never have been voters, so the root key supplies the earlier
// keys that decrypt existing secrets.
func (o *RecoverOptions) secretKeyFor(store *state.Store, next *identity.Trust) ([]byte, error) {
	row := store.SecretKey()
	if row == nil {
		return nil, nil
	}
	last, err := identity.ParseSecretKey(row.Signed)
	if err != nil {
		return nil, err
	}

	ring, err := secrets.OpenInherited(&last.SecretKey, o.Root, o.File.Inherited)
	if err != nil && !o.WithoutSecrets {
		return nil, fleet.Errorf(fleet.KindOf(err), "decrypt the fleet's secrets with the root key: %w", err).
			WithHint("use another backup, or add --without-secrets and then store every secret again")
	}

	key, err := secrets.Next(ring, last.N+1, next, o.Root.Public())
	if err != nil {
		return nil, err
	}
	return identity.SignSecretKey(key, o.Root).Encode(), nil
}
