package logincmd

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
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/approvals"
	"fleet/node/operator/credentials"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

const (
	defaultLogin = 10 * time.Minute
	longestLogin = 24 * time.Hour
)

// grantHint explains the permissions in the suggested "operator add" command.
const grantHint = "this lets you run, cancel and read; use --admin instead of --may for all permissions"

// LoginCommand returns "fleet login".
func LoginCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "login", Category: cmdenv.CategoryMe, ArgsUsage: "[HOST]", Usage: "log in to a fleet as an operator, or with single sign-on",
		Description: `Generate a key that never leaves this machine, print the command that an
administrator must run to add it, and wait. After Ctrl-C, run login again to continue
with the same key.

HOST is a voter's name or IP[:PORT], and is optional on a fleet host for root and the
group fleet. Compare the root key fingerprint with the fleet ID in another operator's
"fleet context show" or "fleet status", or pass the ID with --fleet. A host that cannot
authenticate under that root key is rejected. Pass the floor that "fleet context show"
prints with --trust-floor, so that a stolen former voter is rejected too.

--key-file imports an existing private key, or a complete credential such as the one
that "fleet init" wrote.

--ssh-agent uses an Ed25519 key in ssh-agent, and stores only its public half.
--passphrase encrypts the key instead. You are prompted for the passphrase, or it is read
from the file named by ` + cmdenv.CredentialPassphraseFile + `.

--sso logs in with your company account instead, and needs no administrator. It opens a
browser or asks for your password, and gets a lease that expires, by default after 8
hours. If the browser is on another machine, open the printed link there and paste the
address of the last page. After the first time, HOST and --provider are optional. A login
replaces the key of an earlier login, whose shells stay open until it expires or you log
out. It never replaces an operator's key. Set BROWSER to choose the command that opens
the link.

Examples:
  fleet login host1
  fleet login 10.0.0.5 --fleet 5b2e0c6f8d1a4e7793c0a1b2c3d4e5f6 --operator ada@laptop
  fleet login host1 --ssh-agent
  fleet login host1 --ssh-key ~/.ssh/id_ed25519.pub
  fleet login host1 --passphrase
  fleet login --key-file /media/usb/ada.credential
  fleet login --sso host1
  fleet login --sso

Exit codes: 0 success, 1 failed or not added yet, 3 no quorum, 4 permission denied,
64 usage error`,
		Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
			opt.Operator.Define("your operator `NAME` (default: user@host)"),
			opt.Fleet.Define("expected fleet `ID` (the root key's fingerprint); skips the prompt and rejects any other fleet", "root"),
			cmdenv.TrustFloorFlag(),
			cmdenv.Opt.Context.Define("save the context as `NAME` (default: the fleet's name)"),
			opt.KeyFile.Define("use the credential or PEM Ed25519 key in `FILE` instead of a new key"),
			opt.SSHAgent.Define("use the only Ed25519 key in ssh-agent instead of a new key"),
			opt.SSHKey.Define("use the `KEY` in ssh-agent with this fingerprint, comment or .pub file; implies --ssh-agent"),
			opt.Passphrase.Define("encrypt the key with a passphrase"),
			opt.NoWait.Define("print the command for the administrator and exit; run login again to finish"),
			cmdenv.Opt.Timeout.Define("wait at most `DURATION` to be added, or for single sign-on (default 10m)"),
			opt.SSO.Define("log in through the fleet's identity provider"),
			opt.Provider.Define("use the identity `PROVIDER` (default: the last one used, or the only one)"),
			cmdenv.Opt.Until.Define("end the login at `DATE`, such as 1h or 18:00, if that is before the provider's limit"),
			opt.User.Define("LDAP: log in as `USER`, USER@DOMAIN or DOMAIN\\USER"),
		}, signOnFlags(), cmdenv.SocketFlag()),
	}, cmdenv.OptionalArg, cmdenv.WithFormatCheck(login))
}

func login(env *cmdenv.Env, c *cli.Context) error {
	wait, err := cmdenv.Opt.Timeout.Duration(c)
	if err != nil {
		return err
	}
	if err := checkLoginFlags(c); err != nil {
		return err
	}
	if wait > longestLogin {
		return cmdenv.Usagef("--timeout %s exceeds the maximum of 24h", cmdenv.Opt.Timeout.Get(c))
	}
	if name := cmdenv.Opt.Context.Get(c); name != "" {
		if err := credentials.CheckName(name); err != nil {
			return err
		}
	}
	if env.CredentialDir() == "" {
		return cmdenv.Usagef("cannot determine the home directory").WithHint("set HOME or XDG_CONFIG_HOME")
	}

	l := credentials.Login{Dir: env.Store(), Context: cmdenv.Opt.Context.Get(c), Dial: env.Dial, Now: env.Now, Agent: env.Local(c)}
	if l.TrustFloor, err = cmdenv.TrustFloor(c); err != nil {
		return err
	}
	l.OnWeakTrust = func(weakness string) {
		env.WarningLines([]fleet.Warning{{
			Message: weakness + ", and nothing on this machine shows that this is current",
			Remedy:  "if you expect more voters, log out, and log in with the --trust-floor from an operator's \"fleet context show\"",
		}})
	}

	wait = cmp.Or(wait, defaultLogin)
	if opt.SSO.Get(c) {
		return loginSSO(env, c, l, wait)
	}
	return loginWithKey(env, c, l, wait)
}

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
		if cred != nil {
			return loginWithCredential(env, c, l, path, *cred)
		}
		own = key
	}
	return requestAdmission(env, c, l, own, wait)
}

// requestAdmission shows the command with which an administrator adds a key to the fleet, and
// finishes the login once they have. If own is nil, a key is generated. Until then, the credential is
// kept in a pending file, so that a repeated login continues with the same key.
func requestAdmission(env *cmdenv.Env, c *cli.Context, l credentials.Login, own *identity.PrivateKey, wait time.Duration) error {
	t, err := loginTarget(env, c, l)
	if err != nil {
		return err
	}
	host, err := env.Hostname()
	if err != nil {
		host = "unknown"
	}
	defaultName := string(cmdenv.OperatorName(host))
	cred, pendingFile, err := l.Begin(t, opt.Operator.Get(c), defaultName, own)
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
	admitted, err := l.Wait(ctx, cred, t.Addresses, func(answered bool) {
		if !answered {
			env.Say("the quorum is not responding; retrying")
			return
		}
		fmt.Fprintf(env.Err, "operator  %s\nkey       %s\nask an administrator to run:\n  %s\n  (%s)\nwaiting up to %s; after Ctrl-C, run the same command to continue\n",
			cred.Operator, cred.Key.Public().ID(), command, grantHint, display.Short(wait))
	})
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

// finishLogin saves the credential as the current context, deletes pendingFile unless it is "", and
// prints the result.
func finishLogin(env *cmdenv.Env, c *cli.Context, l credentials.Login, admitted *credentials.Admission, pendingFile string) error {
	r, err := l.Finish(admitted, pendingFile)
	if err != nil {
		return err
	}
	warnOverride(env)
	return env.Print(c, cmdenv.Result{Value: r, Names: []string{r.Context}, Table: func(w io.Writer) {
		permissions := "may " + formatPermissions(r.May)
		if len(r.Roles) > 0 {
			permissions = accessterms.HeldText(nil, r.Roles)
		}

		pairs := []string{
			"fleet", r.FleetName + "  " + string(r.FleetId),
			"operator", string(r.Operator) + ", " + permissions,
		}
		pairs = append(pairs, accessterms.OriginRows(r.Parent, r.Login)...)
		pairs = append(pairs,
			"until", display.Date(r.Until),
			"credential", env.Tilde(r.File),
			"context", r.Context+", used from now on")
		display.WriteProperties(w, pairs...)
	}})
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
	return finishLogin(env, c, l, admitted, "")
}

// formatPermissions formats an operator's permissions for display.
func formatPermissions(may []string) string {
	switch {
	case slices.Contains(may, "*"):
		return "do everything"
	case len(may) == 0:
		return "read"
	}
	return "read and " + strings.Join(may, ", ")
}

// LogoutCommand returns "fleet logout".
func LogoutCommand(env *cmdenv.Env) *cli.Command {
	contextFlag := cmdenv.ContextFlags()[1:] // without --credential, because logout deletes only stored contexts
	return env.Leaf(&cli.Command{
		Name: "logout", Category: cmdenv.CategoryMe, ArgsUsage: "[NAME]", Usage: "delete a credential from this machine",
		Description: `Delete the credential of context NAME (see "fleet context ls"), by default the
current one. The fleet accepts the key until you run "fleet operator rm".

A login from single sign-on is also revoked, with the logins that it replaced and the
leases that were approved for them, and asks only if that stops a run. Your sessions are
hung up. The fleet's address is kept for the next "fleet login --sso";
"fleet context rm" deletes that too.

Example:
  fleet logout acme

Exit codes: 0 success, 1 failed, 4 no credential, 64 usage error`,
		Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt"), contextFlag),
	}, cmdenv.OptionalArg, logout)
}

func logout(env *cmdenv.Env, c *cli.Context) error {
	if name := c.Args().First(); name != "" {
		return deleteCredentials(env, c, name)
	}

	// Logging out twice is not an error. This does not hide a mistyped --context, which fails with
	// a different error than having no credential at all.
	const anyContext = "*"
	which, err := env.Choose(c)
	if cmdenv.IsNoCredential(err) && env.Store().Deleted(anyContext) {
		env.Say("nothing to do: the credential was already deleted")
		return nil
	}
	if err != nil {
		return env.NameFleet(c, err)
	}

	if which.Name == "" {
		selected := "the file " + which.Path
		if which.Path == "" {
			selected = "an inline key"
		}
		return cmdenv.Usagef("%s selects %s, but logout deletes only credentials in ~/.config/fleet", which.Reason, selected).
			WithHint("run fleet logout NAME; list the names with: fleet context ls")
	}
	return deleteCredentials(env, c, which.Name)
}

// WhoamiCommand returns "fleet whoami".
func WhoamiCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "whoami", Category: cmdenv.CategoryMe, Usage: "show your operator name and permissions",
		Description: `Query the fleet, which confirms that it accepts your key. Each rule of your roles is
shown on one line. For a lease, parent is the operator who issued it. After single
sign-on, provider and subject identify you.

Example:
  fleet whoami` + cmdenv.RequestExits,
		Flags: cmdenv.ReadFlags(),
	}, cmdenv.NoArgs, cmdenv.Connected(whoami))
}

func whoami(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(c.Context, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return err
	}
	which, err := env.Choose(c)
	if err != nil {
		return err
	}

	return env.Print(c, cmdenv.Result{Value: who, Names: []string{string(who.Operator)}, Table: func(w io.Writer) {
		pairs := []string{"operator", string(who.Operator), "key", who.KeyId, "fleet", who.FleetName + "  " + string(who.FleetId)}
		if len(who.Roles) == 0 || len(who.May) > 0 {
			pairs = append(pairs, "may", formatPermissions(who.May))
		}
		for _, role := range who.Roles {
			for i := range role.Rules {
				pairs = append(pairs, "role", role.Name+": "+accessterms.RuleSummary(&role.Rules[i]))
			}
			if role.Approvers != nil {
				pairs = append(pairs, "role", role.Name+": requires the approval of "+approvals.Who(role.Approvers))
			}
		}
		if a := who.Account; a != nil {
			pairs = append(pairs, "account", fmt.Sprintf("%s (UID %d)", a.Name, a.UID))
		}
		pairs = append(pairs, accessterms.OriginRows(who.Parent, who.Login)...)
		pairs = append(pairs,
			"since", display.Date(who.Created),
			"until", display.Date(who.Until),
			"credential", env.Tilde(which.Path),
			"used", which.Reason)
		display.WriteProperties(w, pairs...)
	}})
}
