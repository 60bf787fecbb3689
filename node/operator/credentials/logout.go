package credentials

// This file logs out of single sign-on. Each login stores a new key in its "context", a named
// credential in a Dir. The keys that it replaces keep working, so that their shells stay open. Logging
// out must therefore also revoke the earlier logins that the context has recorded.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/trust/ops"
)

// Revoke ends the login that a context holds and those that it replaced, but no other login of
// that person. It warns about each name whose logins may still work.
func (d Dir) Revoke(ctx context.Context, name string, opts client.Options) (warnings []fleet.Warning, _ error) {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()

	cred, err := identity.LoadCredential(d.Path(name))
	if err != nil {
		return nil, err
	}

	// Continue without a connection, to warn about each login that is left.
	api, openErr := Open(ctx, cred, d.Path(name), opts, func(string) {})
	if openErr == nil {
		defer api.Close()
	}

	revoker := loginRevoker{api: api, openErr: openErr}

	// The current login goes last, because its key signs the other requests.
	currentKey := cred.Key.Public().Text()
	warnings = revoker.revokeEarlier(ctx, d.unexpiredLogins(name, opts.Now()), currentKey)
	return warnings, revoker.revoke(ctx, cred.Operator, currentKey)
}

// A loginRevoker asks the fleet to revoke logins.
type loginRevoker struct {
	api     *client.Client
	openErr error // if set, there is no connection, and every request fails with this error
}

func (r loginRevoker) revoke(ctx context.Context, who fleet.OperatorName, publicKey string) error {
	if r.openErr != nil {
		return r.openErr
	}
	key, err := fleet.ParsePublicKey(publicKey)
	if err != nil {
		return err
	}
	return ops.RevokeLease.Call(ctx, r.api, fleet.RevokeLeaseRequest{Name: string(who), PublicKey: key[:]}, nil)
}

// revokeEarlier revokes all logins except the one with currentKey. After a failure, it skips that
// person's other logins, because one warning covers them all.
func (r loginRevoker) revokeEarlier(ctx context.Context, logins []recordedLogin, currentKey string) (warnings []fleet.Warning) {
	failed := map[fleet.OperatorName]bool{}
	for _, l := range logins {
		if l.Key == currentKey || failed[l.Name] {
			continue
		}
		err := r.revoke(ctx, l.Name, l.Key)
		if err == nil || fleet.KindOf(err) == fleet.NotFound {
			continue
		}

		failed[l.Name] = true
		reason := strings.Join(strings.Fields(err.Error()), " ") // on one line
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("an earlier login of %s and its approved leases may still work: %s", l.Name, reason),
			Remedy:  "that person or an administrator can end them with: fleet revoke " + string(l.Name),
		})
	}
	return warnings
}

// Forget deletes what remains of a login after Delete: the fleet's addresses and pinned trust.
func (d Dir) Forget(name string) error {
	for _, path := range []string{d.recordPath(name), trustFile(d.Path(name))} {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("delete context %s: %w", name, err)
		}
	}
	return nil
}
