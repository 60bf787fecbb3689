package logincmd

// Single sign-on gives the user a new key with a lease: permissions that expire. The user proves
// their identity either in a browser (OIDC), or with a password that the fleet's web console checks
// (LDAP). Until then they have no credential, so the client calls the voters as a guest. The key is
// saved as a context, which is a named credential on this machine.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/operator/logins"
	"fleet/node/operator/providers"
)

// signOnFlags are shared by "login --sso" and "sso test".
func signOnFlags() []cli.Flag {
	return []cli.Flag{
		opt.NoBrowser.Define("OIDC: print the link without opening a browser"),
		opt.PasswordStdin.Define("LDAP: read the password from the first line of stdin"),
	}
}

func checkLoginFlags(c *cli.Context) error {
	for _, name := range flagdef.Names(opt.Operator, opt.KeyFile, opt.NoWait, opt.SSHAgent, opt.SSHKey, opt.Passphrase, cmdenv.Opt.RootKey) {
		if opt.SSO.Get(c) && c.IsSet(name) {
			return cmdenv.Usagef("--%s cannot be used with --sso", name)
		}
	}
	if cmdenv.Opt.RootKey.IsSet(c) && opt.NoWait.Get(c) {
		return cmdenv.Usagef("--no-wait cannot be used with --root-key, which needs no administrator")
	}
	if usesAgent(c) && (opt.KeyFile.IsSet(c) || opt.Passphrase.Get(c)) {
		return cmdenv.Usagef("--key-file and --passphrase cannot be used with a key in ssh-agent")
	}
	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{defverbs.Require("--sso", opt.SSO.Get(c),
		opt.Provider, opt.User, opt.PasswordStdin, opt.NoBrowser, cmdenv.Opt.Until)})
}

// loginSSO logs in through an identity provider. wait limits the time that the user has for it.
func loginSSO(env *cmdenv.Env, c *cli.Context, l credentials.Login, wait time.Duration) error {
	now := env.Now()
	until, err := cmdenv.ReadUntilFlag(c, now) // in Unix seconds; 0 without --until
	if err != nil {
		return err
	}
	var seconds int64 // the requested lifetime; 0 leaves it to the provider
	if until > 0 {
		seconds = max(until-now.Unix(), 1)
	}

	// Find the fleet, and the provider and user of the last login, which serve as defaults.
	l.SSO = new(credentials.Account)
	target, err := ssoTarget(env, c, &l)
	if err != nil {
		return err
	}
	guest, last, err := l.Guest(target)
	if err != nil {
		return err
	}

	env.Sent = true // later errors are not usage errors
	offer, err := chooseProvider(c, guest, last.Provider)
	if err != nil {
		return err
	}
	l.SSO.Provider = offer.Name
	if offer.Name == last.Provider {
		l.SSO.User = last.User
	}

	ctx, cancel := withLoginTimeout(c.Context, wait)
	defer cancel()
	var lease *fleet.PlanLoginResult
	var key identity.PrivateKey
	if offer.IsOIDC() {
		lease, key, err = loginInBrowser(ctx, env, c, guest, offer, seconds)
	} else {
		req := logins.PasswordRequest{Fleet: target.Fleet, Provider: offer.Name, Seconds: seconds}
		lease, key, err = loginWithPassword(ctx, env, c, offer, l.SSO, req)
	}
	if err != nil {
		return err
	}

	operatorName, err := fleet.ParseOperatorName(string(lease.Name))
	if err != nil {
		return err
	}
	cred := identity.Credential{
		Fleet:      target.Fleet,
		Name:       target.Name,
		Operator:   operatorName,
		Key:        key,
		Addresses:  credentials.MergeAddresses(guest.Addresses(), nil),
		TrustFloor: guest.TrustFloor(),
	}

	// The user has done their part, so their time limit in ctx no longer applies.
	admitted, err := awaitLease(c.Context, l, cred, time.Duration(seconds)*time.Second)
	if err != nil {
		return err
	}

	const toleranceSeconds = 60
	if lease.Until < until-toleranceSeconds {
		env.Notes([]string{"the login expires before --until, which exceeds the lifetime that provider " + offer.Name + " or one of your roles allows"})
	}
	const noPendingFile = ""
	return finishLogin(env, c, l, admitted, noPendingFile)
}

// awaitLease waits until the voters accept a new login, but no longer than its lifetime, unless that is 0.
func awaitLease(ctx context.Context, l credentials.Login, cred identity.Credential,
	lifetime time.Duration) (*credentials.Admission, error) {
	limit := cmdenv.LeaseVisible
	if lifetime != 0 {
		limit = min(limit, lifetime)
	}
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	ignoreProgress := func(bool) {}
	admitted, err := l.Wait(waiting, cred, cred.Addresses, ignoreProgress)
	if errors.Is(err, context.DeadlineExceeded) {
		// Try once more, to report the real error instead of a timeout.
		return l.Try(ctx, cred, cred.Addresses)
	}
	return admitted, err
}

func withLoginTimeout(ctx context.Context, wait time.Duration) (context.Context, context.CancelFunc) {
	cause := fleet.Errorf(fleet.Other, "the login was not completed within %s", display.Short(wait)).
		WithHint("start again, or allow more time with --timeout DURATION")
	return context.WithTimeoutCause(ctx, wait, cause)
}

// ssoTarget finds the fleet: that of HOST, of a context, or of the local agent.
// If FLEET_CONTEXT names a context that the user has logged out of, it sets l.Context to that name.
func ssoTarget(env *cmdenv.Env, c *cli.Context, l *credentials.Login) (*credentials.Target, error) {
	if c.NArg() > 0 {
		return loginTarget(env, c, *l)
	}
	requiredFleet, err := credentials.ParseFleetID(opt.Fleet.Get(c))
	if err != nil {
		return nil, err
	}

	if l.Context == "" {
		name := env.Getenv("FLEET_CONTEXT")
		loggedOut := credentials.CheckName(name) == nil && env.Store().Deleted(name)
		if loggedOut {
			l.Context = name
		}
	}

	// Recall tries l.Context, the default credential, and then earlier logins. It can do without a
	// default credential, so that error is ignored.
	const noPath, noContext = "", ""
	defaultCredential, _ := env.ChooseNamed(noPath, noContext)
	recalled, err := l.Recall(defaultCredential, requiredFleet)
	if err != nil {
		return nil, err
	}
	if recalled != nil {
		return recalled, nil
	}
	return loginTarget(env, c, *l)
}

// chooseProvider returns the provider of --provider, or else the last one used, or the only one.
func chooseProvider(c *cli.Context, guest *client.Guest, last string) (*fleet.ProviderOffer, error) {
	const skipDiscovery = "" // the voters need not contact any provider to list them
	offers, err := guest.Providers(c.Context, skipDiscovery)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(offers, func(o fleet.ProviderOffer) bool { return o.Name == last }) {
		last = "" // the provider may have been removed since
	}
	named := strings.ToLower(strings.TrimSpace(opt.Provider.Get(c)))
	return logins.Choose(offers, cmp.Or(named, last))
}

func browserLogin(env *cmdenv.Env, c *cli.Context, provider string) (*providers.BrowserLogin, error) {
	for _, name := range flagdef.Names(opt.User, opt.AskPassword, opt.PasswordStdin) {
		if c.IsSet(name) {
			return nil, cmdenv.Usagef("--%s cannot be used with provider %s, which logs you in with a browser", name, provider)
		}
	}
	login := &providers.BrowserLogin{Pasted: env.In, Say: env.Say}
	if !opt.NoBrowser.Get(c) {
		login.Getenv = env.Getenv // selects the browser; without it, none is opened
	}
	return login, nil
}

func loginInBrowser(ctx context.Context, env *cmdenv.Env, c *cli.Context, guest *client.Guest, offer *fleet.ProviderOffer,
	seconds int64) (_ *fleet.PlanLoginResult, key identity.PrivateKey, _ error) {
	login, err := browserLogin(env, c, offer.Name)
	if err != nil {
		return nil, key, err
	}
	login.Guest = guest
	login.Offer = offer
	login.Seconds = seconds

	result, key, err := login.Run(ctx)
	if err != nil {
		return nil, key, err
	}
	return &result.PlanLoginResult, key, nil
}

// endLogin revokes the logins of a context, if the fleet can be reached, and deletes its key.
func endLogin(env *cmdenv.Env, c *cli.Context, name string) error {
	who := credentials.Choice{Path: env.Store().Path(name)}.View()
	opts := client.Options{Dial: env.Dial, Now: env.Now, Command: cmdenv.RunningCommand(c), Agent: env.Local(c)}
	var err error
	if opts.Addresses, err = env.Addresses(c); err != nil {
		return err
	}
	if err := confirmStoppingWork(env, c, name, opts); err != nil {
		return err
	}

	// Delete the key even if the revocation fails: logging out must work without the fleet.
	warnings, revokeErr := env.Store().Revoke(c.Context, name, opts)
	if err := env.Store().Delete(name); err != nil {
		return err
	}
	env.Say(fmt.Sprintf("logged %s out of fleet %s", who.Operator, who.FleetName))
	env.WarningLines(warnings)

	// Unauthenticated means that the login has already ended.
	if revokeErr != nil && fleet.KindOf(revokeErr) != fleet.Unauthenticated {
		env.WarningLines([]fleet.Warning{{
			Message: "the key was deleted, but its login was not revoked: " + strings.Join(strings.Fields(revokeErr.Error()), " "),
			Remedy:  "it expires by itself; if the key may have been copied, run: fleet revoke " + string(who.Operator),
		}})
	}
	return nil
}
