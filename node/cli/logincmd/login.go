package logincmd

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/credentials"
)

// This file has the start and the end of "fleet login". In between, the user gets a credential either
// with their own key (loginkey.go, loginroot.go) or through single sign-on (loginsso.go). The credential
// is saved on this machine under a name, and is then called a context.

// The default and the maximum of --timeout.
const (
	defaultLogin = 10 * time.Minute
	longestLogin = 24 * time.Hour
)

// LoginCommand returns "fleet login".
func LoginCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "login", Category: cmdenv.CategoryMe, ArgsUsage: "[HOST]", Usage: "log in to a fleet as an operator, or with single sign-on",
		Description: `Generate a key that never leaves this machine, print the command that an
administrator must run to add it, and wait. After Ctrl-C, run login again to continue
with the same key.

HOST is a voter's name, ssh alias or IP[:PORT], and is optional on a fleet host for root
and the group fleet. Compare the root key fingerprint with the fleet ID in another
operator's "fleet context show" or "fleet status", or pass the ID with --fleet. A host
that cannot authenticate under that root key is rejected. Pass the floor that "fleet
context show" prints with --trust-floor, so that a stolen former voter is rejected too.

--root-key needs no administrator: it makes you one, as after you have lost your
credential. The root key signs the request, and does not leave this machine.

--key-file imports an existing private key, or a complete credential such as the one
that "fleet init" wrote.

--ssh-agent uses an Ed25519 key in ssh-agent, and stores only its public half.
--passphrase encrypts the key instead. You are prompted for the passphrase, or it is read
from the file named by ` + cmdenv.CredentialPassphraseFile + `.

--sso logs in with your company account instead, and needs no administrator. It opens a
browser or asks for your password, and gets a lease that expires, by default after 8
hours. If the browser is on another machine, open the printed link there and paste the
address of the last page. After the first time, HOST and --provider are optional. A login
replaces the key of an earlier login, and renews its shells if the permissions are the
same. It never replaces an operator's key. Set BROWSER to choose the command that opens
the link.

Examples:
  fleet login host1
  fleet login 10.0.0.5 --fleet 5b2e0c6f8d1a4e7793c0a1b2c3d4e5f6 --operator ada@laptop
  fleet login host1 --ssh-agent
  fleet login host1 --ssh-key ~/.ssh/id_ed25519.pub
  fleet login host1 --passphrase
  fleet login host1 --root-key /media/usb/acme.root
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
			cmdenv.Opt.RootKey.Define("become an administrator with the fleet's root key in `FILE`"),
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
