package logincmd

// This file logs in with the fleet's root key, as after the loss of the only administrator's credential.
// The root key signs the request that an administrator would otherwise make, and only that signature
// leaves this machine.

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
)

// maxNameSuffix limits the search for a free name: user@host, user@host-2, and so on.
const maxNameSuffix = 20

// A rootLogin makes a new key an administrator.
type rootLogin struct {
	credentials.Login

	target *credentials.Target
	root   identity.PrivateKey
	own    *identity.PrivateKey // nil unless the user supplies the key

	cred        identity.Credential
	pendingFile string
}

// loginWithRootKey logs in as a new administrator. own is the key to use, or nil to generate one.
func loginWithRootKey(env *cmdenv.Env, c *cli.Context, l credentials.Login, own *identity.PrivateKey, wait time.Duration) error {
	file, root, err := env.OpenRootKey(c)
	if err != nil {
		return err
	}
	pinned, err := credentials.ParseFleetID(opt.Fleet.Get(c))
	if err != nil {
		return err
	}
	if pinned != "" && pinned != file.Fleet {
		return fleet.Errorf(fleet.Invalid, "%s is the root key of fleet %s, not %s", file.Path, file.Fleet, pinned)
	}

	if l.TrustFloor.IsZero() {
		l.TrustFloor = file.Floor()
	}
	l.RootKey = file.Path
	target, err := l.Find(c.Context, env.Local(c), c.Args().First(), file.Fleet, nil) // a pinned fleet needs no confirmation
	if err != nil {
		return cmdenv.UnavailableAsNoQuorum(err)
	}

	ctx, cancel := context.WithTimeout(c.Context, wait)
	defer cancel()
	env.Sent = true
	r := &rootLogin{Login: l, target: target, root: root, own: own}
	if err := r.appointUnderFreeName(ctx, opt.Operator.Get(c), defaultOperatorName(env)); err != nil {
		return err
	}

	// The voter that answers may not have applied the appointment yet.
	admitted, err := l.Wait(ctx, r.cred, target.Addresses, func(bool) {})
	if err != nil {
		return fleet.Errorf(fleet.Unknown, "operator %s was added, but could not log in: %w", r.cred.Operator, err).
			WithHint("repeat this command to finish")
	}
	if err := finishLogin(env, c, l, admitted, r.pendingFile); err != nil {
		return err
	}
	env.Say("a lost credential still works; find it with: fleet operator ls; revoke it with: fleet operator rm NAME")
	return nil
}

// appointUnderFreeName adds the operator with the requested name. Without one, it uses the first free
// variant of the default, because the lost credential often has that name.
func (r *rootLogin) appointUnderFreeName(ctx context.Context, requested, fallback string) error {
	err := r.appoint(ctx, requested, fallback)
	for suffix := 2; requested == "" && isNameTaken(err) && suffix <= maxNameSuffix; suffix++ {
		err = r.appoint(ctx, fmt.Sprintf("%s-%d", fallback, suffix), fallback)
	}

	if isNameTaken(err) {
		return fleet.Errorf(fleet.Conflict, "%w", err).WithHint("choose another name with --operator NAME")
	}
	return err
}

func (r *rootLogin) appoint(ctx context.Context, name, fallback string) (err error) {
	r.cred, r.pendingFile, err = r.Begin(r.target, name, fallback, r.own)
	if err != nil {
		return err
	}
	return access.AppointAdministrator(ctx, r.RootGuest(r.target), r.root, r.cred, r.Now())
}

func isNameTaken(err error) bool { return fleet.KindOf(err) == fleet.Conflict }
