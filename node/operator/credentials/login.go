package credentials

// An operator logs in with a private key. The client first verifies which fleet it has reached, by
// its ID, which is a hash of the fleet's root key. It then generates a key, and waits until an
// administrator has added the public half. Finally, it stores the credential under a name, which
// is called a context.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// pendingPrefix, followed by the fleet ID, names the file that holds a key which has not been
// added to the fleet yet. A repeated login reuses that key, so that the command already sent
// to an administrator stays valid.
const pendingPrefix = ".login-"

// Login adds a credential to a directory. The steps are Find and Begin for a new
// key, or Adopt for an existing credential; then Try or Wait; then Finish.
type Login struct {
	Dir     Dir
	Context string             // a name that passes CheckName; "" is the fleet's name
	Dial    transport.DialFunc // nil selects the default dialer
	Now     func() time.Time

	// trust.json is the fleet's signed list of voters. An old version could name a removed voter, so
	// the login accepts none older than TrustFloor, or else than that of the local Agent. Both are optional.
	TrustFloor identity.TrustFloor
	Agent      *client.Local

	RootKey string // the path of the root key's file, if that identifies the fleet

	// OnWeakTrust is passed to the API client; see client.Options.
	OnWeakTrust func(weakness string)

	// Prepare lets Begin unlock or encrypt a key before it is stored. It may be nil.
	Prepare func(*identity.Credential) error

	// SSO is set for single sign-on, which replaces an earlier login. Its steps are Recall or
	// Find; Guest; Wait, once the lease is issued; and Finish.
	SSO     *Account
	trusted string // path of the credential whose pinned trust is used to verify the fleet
}

// checkFree fails if the context name is in use by a different key. own is the credential that
// may already be stored there.
func (l Login) checkFree(fleetName string, id fleet.ID, own *identity.Credential) error {
	name := cmp.Or(l.Context, fleetName)
	path := l.Dir.Path(name)
	old, err := identity.LoadCredential(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fleet.Errorf(fleet.Conflict, "%s exists and cannot be read: %w", path, err).
			WithHint("save the new credential under another name with --context NAME")
	}

	isOwn := own != nil && old.Key.Public() == own.Key.Public() && old.Operator == own.Operator
	switch {
	case isOwn && old.Fleet == id:
		return nil
	case old.Fleet != id:
		return fleet.Errorf(fleet.Conflict, "context %s belongs to another fleet, with ID %s", name, old.Fleet).
			WithHint("save this one under another name with --context NAME")
	case l.SSO != nil && l.Dir.IsLogin(name):
		return nil // single sign-on replaces its own earlier login
	case l.SSO != nil:
		return fleet.Errorf(fleet.Conflict, "context %s holds the key of operator %s, which a login does not replace", name, old.Operator).
			WithHint("save the login under another name with --context NAME")
	}
	return fleet.Errorf(fleet.Conflict, "a credential for %s already exists: operator %s, context %s", old.Name, old.Operator, name).
		WithHint("use it (fleet whoami --context %s), delete it (fleet logout %s), or add another with --context NAME", name, name)
}

// Begin returns a pending credential, which an operator must add to the fleet, and the file
// that stores it until then. name is the operator name and defaults to fallback. own is an
// existing key to use, or nil to generate one. The credential of an earlier attempt is reused
// unless a different name or key is requested.
func (l Login) Begin(t *Target, name, fallback string, own *identity.PrivateKey) (cred identity.Credential, path string, err error) {
	path = l.Dir.Path(pendingPrefix + string(t.Fleet))
	cred, err = identity.LoadCredential(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cred, "", err
	}

	hasEarlierAttempt := err == nil
	if hasEarlierAttempt && canReuse(cred, name, own) {
		// The same key can be unprotected, encrypted or in ssh-agent. Never replace the stored form
		// with an unprotected one.
		if own != nil && own.Protection() != identity.Unprotected {
			cred.Key = *own
		}
		err = l.savePending(path, &cred)
		return cred, path, err
	}

	who, err := fleet.ParseOperatorName(cmp.Or(name, fallback))
	if err != nil {
		return cred, "", err
	}
	key, err := ownOrNewKey(own)
	if err != nil {
		return cred, "", err
	}

	if hasEarlierAttempt { // SaveCredential does not overwrite a different key
		if err := os.Remove(path); err != nil {
			return cred, "", fmt.Errorf("replace the key of an earlier login attempt: %w", err)
		}
	}

	cred = identity.Credential{Fleet: t.Fleet, Name: t.Name, Operator: who, Key: key, Addresses: t.Addresses}
	if err := os.MkdirAll(string(l.Dir), 0o700); err != nil {
		return cred, "", fmt.Errorf("create the credential directory: %w", err)
	}
	err = l.savePending(path, &cred)
	return cred, path, err
}

func ownOrNewKey(own *identity.PrivateKey) (identity.PrivateKey, error) {
	if own != nil {
		return *own, nil
	}
	return identity.GenerateKey()
}

// canReuse reports whether a pending credential has the requested name and key, which are optional.
func canReuse(pending identity.Credential, name string, key *identity.PrivateKey) bool {
	sameName := name == "" || name == string(pending.Operator)
	sameKey := key == nil || key.Public() == pending.Key.Public()
	return sameName && sameKey
}

func (l Login) savePending(path string, cred *identity.Credential) error {
	if l.Prepare != nil {
		if err := l.Prepare(cred); err != nil {
			return err
		}
	}
	return identity.SaveCredential(path, *cred)
}

// LoadKeyFile reads either a credential or a private key in PEM.
func LoadKeyFile(path string) (*identity.Credential, *identity.PrivateKey, error) {
	cred, err := identity.LoadCredential(path)
	switch {
	case err == nil:
		return &cred, nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil, fleet.Errorf(fleet.NotFound, "--key-file: %s not found", path)
	case fleet.KindOf(err) == fleet.Corrupt:
		if key, keyErr := identity.LoadKey(path); keyErr == nil {
			return nil, &key, nil
		}
		return nil, nil, fleet.Errorf(fleet.Invalid, "invalid --key-file %s: expected a credential or a PEM key", path)
	}
	return nil, nil, fleet.Errorf(fleet.KindOf(err), "--key-file: %w", err).WithHint("%s", fleet.HintOf(err))
}

// Adopt checks that an existing credential can be stored and returns the addresses
// to try: those of host, which it adds to cred, or else the credential's.
func (l Login) Adopt(ctx context.Context, cred *identity.Credential, host string) ([]string, error) {
	if err := l.checkFree(cred.Name, cred.Fleet, cred); err != nil {
		return cred.Addresses, err
	}
	if host == "" {
		return cred.Addresses, nil
	}

	addresses, err := resolveHost(ctx, host)
	cred.Addresses = MergeAddresses(addresses, cred.Addresses) // cred keeps its own if host does not resolve
	return addresses, err
}
