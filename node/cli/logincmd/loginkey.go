package logincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/transport"
)

// This file logs in with an operator's own key, rather than with single sign-on. The fleet accepts a
// key only after an administrator has added its public half with "fleet operator add". The client
// prints that command, and tries to connect with the key until it is admitted. A complete credential
// from --key-file already names its operator and fleet, so it is only tested and saved.

// grantHint explains the permissions in the suggested "operator add" command.
const grantHint = "this lets you run, cancel and read; use --admin instead of --may for all permissions"

// loginWithKey logs in with an operator's key. wait limits the time for an administrator to add it.
func loginWithKey(env *cmdenv.Env, c *cli.Context, l credentials.Login, wait time.Duration) error {
	l.Prepare = func(cred *identity.Credential) error { return prepareKey(env, c, cred) }

	var own *identity.PrivateKey // nil unless the user supplies the key
	if usesAgent(c) {
		key, err := credentials.AgentKey(c.Context, env.SSHAgent(), opt.SSHKey.Get(c))
		if err != nil {
			return err
		}
		own = &key
	}
	if path := opt.KeyFile.Get(c); path != "" {
		cred, key, err := credentials.LoadKeyFile(path)
		if err != nil {
			return err
		}
		if cred != nil && cmdenv.Opt.RootKey.IsSet(c) {
			return cmdenv.Usagef("--root-key cannot be used with a credential: %s already names the operator", path)
		}
		if cred != nil {
			return loginWithCredential(env, c, l, path, *cred)
		}
		own = key
	}

	if cmdenv.Opt.RootKey.IsSet(c) {
		return loginWithRootKey(env, c, l, own, wait)
	}
	return requestAdmission(env, c, l, own, wait)
}

// defaultOperatorName returns user@host.
func defaultOperatorName(env *cmdenv.Env) string {
	host, err := env.Hostname()
	if err != nil {
		host = "unknown"
	}
	return string(cmdenv.OperatorName(host))
}

// requestAdmission shows the command with which an administrator adds a key to the fleet, and
// finishes the login once they have. If own is nil, a key is generated. Until then, the credential is
// kept in a pending file, so that a repeated login continues with the same key.
func requestAdmission(env *cmdenv.Env, c *cli.Context, l credentials.Login, own *identity.PrivateKey, wait time.Duration) error {
	t, err := loginTarget(env, c, l)
	if err != nil {
		return err
	}
	cred, pendingFile, err := l.Begin(t, opt.Operator.Get(c), defaultOperatorName(env), own)
	if err != nil {
		return err
	}

	request := credentials.LoginResult{FleetId: t.Fleet, FleetName: t.Name, Operator: cred.Operator, PublicKey: cred.Key.Public().Text()}
	request.Command = fmt.Sprintf("fleet operator add %s --key %s --may SendCommand,CancelCommand", request.Operator, request.PublicKey)

	env.Sent = true // later errors are not usage errors
	if !opt.NoWait.Get(c) {
		admitted, err := awaitAdmission(env, c, l, cred, t, request.Command, wait)
		if err != nil {
			return err
		}
		return finishLogin(env, c, l, admitted, pendingFile)
	}

	// Try once, because an administrator may have added the key since an earlier run.
	admitted, err := l.Try(c.Context, cred, t.Addresses)
	if cred.Key.Protection() == identity.BySSHAgent && fleet.KindOf(err) == fleet.Denied {
		return err // failures of ssh-agent are of this kind, and an administrator cannot fix them
	}
	if err != nil {
		return printAdmissionRequest(env, c, l, t, request)
	}
	return finishLogin(env, c, l, admitted, pendingFile)
}

// printAdmissionRequest prints the command with which an administrator adds the key, and the one
// that then finishes the login.
func printAdmissionRequest(env *cmdenv.Env, c *cli.Context, l credentials.Login,
	t *credentials.Target, request credentials.LoginResult) error {
	again := fmt.Sprintf("fleet login %s --fleet %s", cmdenv.FirstOf(c.Args().First(), t.Addresses[0]), t.Fleet)
	if l.Context != "" {
		again += " --context " + l.Context
	}
	if !l.TrustFloor.IsZero() {
		again += " --trust-floor " + l.TrustFloor.String()
	}

	return env.Print(c, cmdenv.Result{Value: request, Names: []string{request.PublicKey}, Table: func(w io.Writer) {
		fmt.Fprintln(w, request.Command)
		fmt.Fprintf(env.Err, "ask an administrator to run this command (%s), then run: %s\n", grantHint, again)
	}})
}

func usesAgent(c *cli.Context) bool { return opt.SSHAgent.Get(c) || opt.SSHKey.IsSet(c) }

// loginTarget finds the fleet to log in to. The user may have to confirm its ID, unless --fleet gives it.
func loginTarget(env *cmdenv.Env, c *cli.Context, l credentials.Login) (*credentials.Target, error) {
	pinned, err := credentials.ParseFleetID(opt.Fleet.Get(c))
	if err != nil {
		return nil, err
	}

	confirmFleet := func(address string, seen transport.Seen) error {
		id := fleet.IDOf(seen.Root)
		fmt.Fprintf(env.Err, "%s belongs to fleet %s\n  root key  %s\n  fleet ID  %s\n", address, cmdenv.FirstOf(seen.Name, "(unnamed)"),
			seen.Root.Fingerprint(), id)
		if !env.InTTY {
			return cmdenv.Usagef("cannot confirm the fleet's identity without a terminal").
				WithHint("if this is the right fleet, pass --fleet %s", id)
		}
		return env.Confirm("Compare the fleet ID with the one that another operator sees. Is this the right fleet?")
	}
	t, err := l.Find(c.Context, env.Local(c), c.Args().First(), pinned, confirmFleet)
	return t, cmdenv.UnavailableAsNoQuorum(err)
}

// awaitAdmission waits until an administrator has added the key.
func awaitAdmission(env *cmdenv.Env, c *cli.Context, l credentials.Login,
	cred identity.Credential, t *credentials.Target, command string,
	wait time.Duration) (*credentials.Admission, error) {
	ctx, cancel := context.WithTimeout(c.Context, wait)
	defer cancel()

	showProgress := func(answered bool) {
		if !answered {
			env.Say("the quorum is not responding; retrying")
			return
		}
		env.Tellf("operator  %s\nkey       %s\nask an administrator to run:\n  %s\n  (%s)\nif you have the root key, press Ctrl-C and add --root-key FILE\nwaiting up to %s; after Ctrl-C, run the same command to continue\n",
			cred.Operator, cred.Key.Public().ID(), command, grantHint, display.Short(wait))
	}
	admitted, err := l.Wait(ctx, cred, t.Addresses, showProgress)
	if err == nil {
		return admitted, nil
	}
	if !errors.Is(err, ctx.Err()) {
		return nil, err
	}

	// The wait has timed out or was interrupted.
	what := fmt.Sprintf("operator %s was not added within %s", cred.Operator, display.Short(wait))
	if c.Context.Err() != nil {
		what = "interrupted before operator " + string(cred.Operator) + " was added"
	}
	return nil, fleet.Errorf(fleet.Unknown, "%s", what).
		WithHint("ask an administrator to run: %s; then run: fleet login %s --fleet %s",
			command, cmdenv.FirstOf(c.Args().First(), t.Addresses[0]), t.Fleet)
}

// loginWithCredential imports an existing credential.
func loginWithCredential(env *cmdenv.Env, c *cli.Context, l credentials.Login, path string, cred identity.Credential) error {
	if opt.Operator.Get(c) != "" {
		return cmdenv.Usagef("--operator cannot be used with a credential: %s already names the operator", path)
	}
	pinned, err := credentials.ParseFleetID(opt.Fleet.Get(c))
	if err != nil {
		return err
	}
	if pinned != "" && pinned != cred.Fleet {
		return fleet.Errorf(fleet.Invalid, "%s belongs to fleet %s, not %s", path, cred.Fleet, pinned)
	}

	addresses, err := l.Adopt(c.Context, &cred, c.Args().First())
	if err != nil {
		return err
	}
	if err := prepareKey(env, c, &cred); err != nil {
		return err
	}

	env.Sent = true
	admitted, err := l.Try(c.Context, cred, addresses)
	if err != nil {
		return err
	}
	const noPendingFile = ""
	return finishLogin(env, c, l, admitted, noPendingFile)
}
