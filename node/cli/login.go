package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/transport"
)

const (
	defaultLogin = 10 * time.Minute
	longestLogin = 24 * time.Hour
)

// grantHint says what of the command is for who types it to decide.
const grantHint = "you can then run, cancel and read; --admin instead of --may is everything"

func (e *env) loginCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "login", Category: categoryMe, ArgsUsage: "[HOST]", Usage: "become an operator of a fleet on this machine",
		Description: `It makes a key here, which never leaves this machine, shows what an operator who
may has to type to let it in, and waits for that. Ctrl-C stops the waiting; the
same command goes on with the same key.

HOST is a quorum host, a name or IP[:PORT]. On a host of the fleet it may be left
out. The fleet is known by its root key: compare the fingerprint with the one
that another operator's "fleet context show" or "fleet status" shows as the
fleet's ID, or give it with --fleet; a host that cannot prove itself under that
key is refused.

--key-file takes a key that exists instead: a credential, such as a copy of the
one that "fleet init" wrote, which is complete, or a key alone.

Examples:
  fleet login host1
  fleet login 10.0.0.5 --fleet 5b2e0c6f8d1a4e7793c0a1b2c3d4e5f6 --operator ada@laptop
  fleet login --key-file /media/usb/ada.credential

Exit codes: 0 done, 1 it failed or nobody let it in yet, 3 no quorum,
4 not allowed, 64 usage`,
		Flags: flags(outputFlag(), []cli.Flag{
			&cli.StringFlag{Name: "operator", Usage: "`NAME` under which the fleet shall know you (default: user@host)"},
			&cli.StringFlag{Name: "fleet", Aliases: []string{"root"},
				Usage: "`ID` of the fleet, which is the fingerprint of its root key: no other is accepted, and nothing is asked"},
			&cli.StringFlag{Name: "context", Usage: "keep it under this `NAME` (default: the fleet's)"},
			&cli.StringFlag{Name: "key-file", Usage: "`FILE` with a credential, or with an Ed25519 key in PEM, to use instead of a new key"},
			&cli.BoolFlag{Name: "no-wait", Usage: "show what has to be typed and stop; repeat the command to finish"},
			&cli.StringFlag{Name: "timeout", Usage: "wait at most `DURATION` to be let in (default 10m)"},
		}, socketFlag()),
	}, 0, 1, formChecked(e.login))
}

func (e *env) login(c *cli.Context) error {
	wait, err := durationFlag(c, "timeout")
	if err != nil {
		return err
	}
	if wait > longestLogin {
		return usagef("--timeout %s is over 24h", c.String("timeout"))
	}
	if name := c.String("context"); name != "" {
		if err := credentials.CheckName(name); err != nil {
			return err
		}
	}
	if e.credentialDir() == "" {
		return usagef("the home directory is not known").WithHint("set HOME or XDG_CONFIG_HOME")
	}
	l := credentials.Login{Dir: e.store(), Context: c.String("context"), Dial: e.dial, Now: e.now}
	var own *identity.PrivateKey
	if path := c.String("key-file"); path != "" {
		cred, key, err := credentials.LoadKeyFile(path)
		if err != nil {
			return err
		}
		if cred != nil {
			return e.loginWithCredential(c, l, path, *cred)
		}
		own = key
	}
	t, err := e.loginTarget(c, l)
	if err != nil {
		return err
	}
	host, err := e.hostname()
	if err != nil {
		host = "unknown"
	}
	cred, pending, err := l.Begin(t, c.String("operator"), string(operatorName(host)), own)
	if err != nil {
		return err
	}
	r := credentials.LoginResult{FleetId: t.Fleet, FleetName: t.Name, Operator: cred.Operator, PublicKey: cred.Key.Public().Text()}
	r.Command = fmt.Sprintf("fleet operator add %s --key %s --may SendCommand,CancelCommand", r.Operator, r.PublicKey)
	e.sent = true
	if c.Bool("no-wait") {
		if admitted, err := l.Try(c.Context, cred, t.Addresses); err == nil {
			return e.keep(c, l, admitted, pending)
		}
		return e.print(c, result{value: r, names: []string{r.PublicKey}, table: func(w io.Writer) {
			fmt.Fprintln(w, r.Command)
			fmt.Fprintf(e.err, "that is for an operator who may; %s; then repeat: fleet login %s --fleet %s\n", grantHint, firstOf(c.Args().First(), t.Addresses[0]),
				t.Fleet)
		}})
	}
	admitted, err := e.awaitAdmission(c, l, cred, t, r.Command, cmp.Or(wait, defaultLogin))
	if err != nil {
		return err
	}
	return e.keep(c, l, admitted, pending)
}

func (e *env) loginTarget(c *cli.Context, l credentials.Login) (*credentials.Target, error) {
	pinned, err := credentials.ParseFleetID(c.String("fleet"))
	if err != nil {
		return nil, err
	}
	t, err := l.Find(c.Context, e.local(c), c.Args().First(), pinned, func(address string, seen transport.Seen) error {
		id := fleet.IDOf(seen.Root)
		fmt.Fprintf(e.err, "%s is of the fleet %s\n  root key  %s\n  fleet ID  %s\n", address, firstOf(seen.Name, "(without a name)"),
			seen.Root.Fingerprint(), id)
		if !e.inTTY {
			return usagef("is that the fleet you mean?").WithHint("there is no terminal to answer on: if it is, say --fleet %s", id)
		}
		return e.confirm("Is that the fleet you mean? Compare it with what somebody who is in it sees.")
	})
	return t, mayGoLater(err)
}

// awaitAdmission waits until the fleet knows the key.
func (e *env) awaitAdmission(c *cli.Context, l credentials.Login, cred identity.Credential, t *credentials.Target, command string,
	wait time.Duration) (*credentials.Admission, error) {
	ctx, cancel := context.WithTimeout(c.Context, wait)
	defer cancel()
	admitted, err := l.Wait(ctx, cred, t.Addresses, func(answered bool) {
		if !answered {
			e.say("the quorum does not answer now; trying on")
			return
		}
		fmt.Fprintf(e.err, "operator  %s\nkey       %s\nto be let in, somebody who may types\n  %s\n  (%s)\nwaiting for that, %s at most; Ctrl-C stops, the same command goes on\n",
			cred.Operator, cred.Key.Public().ID(), command, grantHint, short(wait))
	})
	if err == nil || !errors.Is(err, ctx.Err()) {
		return admitted, err
	}
	what := fmt.Sprintf("nobody has let %s in within %s", cred.Operator, short(wait))
	if c.Context.Err() != nil {
		what = "interrupted before somebody let " + string(cred.Operator) + " in"
	}
	return nil, fleet.Errorf(fleet.Unknown, "%s", what).
		WithHint("have an operator who may type: %s; then repeat: fleet login %s --fleet %s", command, firstOf(c.Args().First(), t.Addresses[0]), t.Fleet)
}

// keep finishes a login and prints the result.
func (e *env) keep(c *cli.Context, l credentials.Login, admitted *credentials.Admission, pending string) error {
	r, err := l.Finish(admitted, pending)
	if err != nil {
		return err
	}
	e.warnOverride()
	return e.print(c, result{value: r, names: []string{r.Context}, table: func(w io.Writer) {
		properties(w, "fleet", r.FleetName+"  "+string(r.FleetId), "operator", string(r.Operator)+", may "+mayText(r.May),
			"credential", e.tilde(r.File), "context", r.Context+", used from now on")
	}})
}

// loginWithCredential takes over a credential that exists.
func (e *env) loginWithCredential(c *cli.Context, l credentials.Login, path string, cred identity.Credential) error {
	if c.String("operator") != "" {
		return usagef("--operator and a credential exclude each other: %s names the operator", path)
	}
	pinned, err := credentials.ParseFleetID(c.String("fleet"))
	if err != nil {
		return err
	}
	if pinned != "" && pinned != cred.Fleet {
		return fleet.Errorf(fleet.Invalid, "%s is of the fleet %s, not of %s", path, cred.Fleet, pinned)
	}
	addresses, err := l.Adopt(c.Context, &cred, c.Args().First())
	if err != nil {
		return err
	}
	e.sent = true
	admitted, err := l.Try(c.Context, cred, addresses)
	if err != nil {
		return err
	}
	return e.keep(c, l, admitted, "")
}

// mayText is what an operator may, for people.
func mayText(may []string) string {
	switch {
	case slices.Contains(may, "*"):
		return "do everything"
	case len(may) == 0:
		return "read"
	}
	return "read and " + strings.Join(may, ", ")
}

func (e *env) logoutCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "logout", Category: categoryMe, ArgsUsage: "[NAME]", Usage: "delete a credential from this machine",
		Description: `NAME is a context of "fleet context ls"; without one it is the one that is used.
The fleet still knows the operator and the key until "fleet operator rm".

Example:
  fleet logout acme

Exit codes: 0 done, 1 it failed, 4 there is none, 64 usage`,
		Flags: flags(yesFlag("do not ask whether the key may go"), contextFlags()[1:]),
	}, 0, 1, func(c *cli.Context) error {
		name := c.Args().First()
		if name == "" {
			which, err := e.choose(c)
			if isNoCredential(err) && e.store().Deleted("*") { // a named context gives another error
				e.say("nothing to do: it was deleted before")
				return nil
			}
			if err != nil {
				return e.nameFleet(c, err)
			}
			if which.Name == "" {
				return usagef("%s names the file %s: logout deletes what is in ~/.config/fleet only", which.Reason, which.Path).
					WithHint("fleet logout NAME, one of \"fleet context ls\"")
			}
			name = which.Name
		}
		return e.forget(c, name)
	})
}

func (e *env) whoamiCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "whoami", Category: categoryMe, Usage: "say who you are to the fleet, and what you may do",
		Description: `The fleet is asked: the answer proves that it knows the key.

Example:
  fleet whoami

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
		Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
	}, 0, 0, e.connected(func(c *cli.Context, api *client.Client) error {
		var who fleet.GetCallerIdentityResult
		if err := api.Call(c.Context, "GetCallerIdentity", fleet.GetCallerIdentityRequest{}, &who); err != nil {
			return err
		}
		which, err := e.choose(c)
		if err != nil {
			return err
		}
		return e.print(c, result{value: who, names: []string{string(who.Operator)}, table: func(w io.Writer) {
			properties(w, "operator", string(who.Operator), "key", who.KeyId, "fleet", who.FleetName+"  "+string(who.FleetId),
				"may", mayText(who.May), "since", date(who.Created), "until", date(who.Until), "credential", e.tilde(which.Path), "used", which.Reason)
		}})
	}))
}
