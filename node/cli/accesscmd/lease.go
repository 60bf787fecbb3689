package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/personname"
	"fleet/node/operator"
	"fleet/node/operator/access"
)

// LeaseCommand returns "fleet lease".
func LeaseCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "lease", Aliases: []string{"leases"}, Category: cmdenv.CategoryNouns, Usage: "manage expiring credentials for CI and temporary access",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "create", ArgsUsage: "NAME", Usage: "issue or renew a lease",
				Description: `Give a key some of your permissions for at most 90 days. This requires CreateLease.
You are the lease's parent: it is suspended while you lack any of its permissions, and
it ends when you are removed. A lease cannot change operators, roles or leases.

With --parent, it depends on a service account instead, so that it stays when you leave.
Anyone with CreateLease, ActAs and the account's permissions can renew or revoke it.

Use --role to limit the lease to some hosts, documents or parameters. With --may it has
no such limits and can read everything, as "fleet operator add --help" describes.

--new FILE writes a credential. Repeating the command renews an active lease and keeps
its key. If the lease has ended, FILE gets a new key. No other file is overwritten.
"--new -" prints the credential to stdout instead, for a CI secret store.

To use the lease, set FLEET_CREDENTIAL to the file's name or to its contents. No login,
home directory or writable directory is needed. Once the lease has expired or been
revoked, commands exit with 4 and open sessions end within 30 seconds.

--key takes the public key that "fleet login --operator NAME" prints. It also renews an
active lease without its credential: "fleet lease show" prints the key.

Examples:
  fleet lease create ci --role patcher --until 1h --new ci.credential
  fleet lease create deploy --role web-ops --until 30d --new - | gh secret set FLEET_CREDENTIAL
  fleet lease create vendor --role viewer --until friday --key ed25519:zH...` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Key.Define("`PUBLICKEY` printed by \"fleet login\", or an OpenSSH Ed25519 public key or .pub file"),
					opt.New.Define("generate a key and write the credential to `FILE`, or to stdout for -"),
				}, accessterms.LeaseFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, leaseCreate),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list leases",
				Description: `List active and suspended leases. A lease is suspended while its parent lacks one of
its permissions. An ended lease is kept for an hour, or as long as a command or another
object that it signed. REQUEST is the approved "fleet access request" that it came from.
If there are logins from single sign-on, PROVIDER and SUBJECT identify the people.

Examples:
  fleet lease ls
  fleet lease ls --all` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.Opt.All.Define("include expired and revoked leases", "a")}, cmdenv.ReadFlags()),
			}, cmdenv.NoArgs, cmdenv.Connected(leaseLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a lease",
				Description: `Show the lease that has the name, or else the last one that had it.

Example:
  fleet lease show ci` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, cmdenv.Connected(leaseShow)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "revoke leases",
				Description: `Revoke leases. Their connections close immediately and their sessions within 30
seconds. Commands they already sent keep running; all of this is listed first. A lease that has already ended is not
an error. A name that is not found is, but the other leases are still revoked.

A lease's parent and the lease itself can always revoke it. Other operators need
RevokeLease.

A person's name, such as alice@corp, revokes all their logins. They can log in again
unless you disable their account at the identity provider.

Example:
  fleet lease rm ci` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), cmdenv.Connected(LeaseRm)),
		},
	}
}

// readLeaseRequest reads the arguments of "lease create".
func readLeaseRequest(env *cmdenv.Env, c *cli.Context) (req fleet.CreateLeaseRequest, err error) {
	if req, err = accessterms.ReadLease(env, c); err != nil {
		return req, err
	}
	if opt.New.Get(c) == "-" && cmdenv.Opt.Output.IsSet(c) {
		return req, cmdenv.Usagef("--output cannot be used with --new -, which prints the credential")
	}
	req.PublicKey, err = keyOption(c)
	return req, err
}

func leaseCreate(env *cmdenv.Env, c *cli.Context) error {
	req, err := readLeaseRequest(env, c)
	if err != nil {
		return err
	}
	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if req.Until, err = cmdenv.ReadExpiryFlag(c, env, api); err != nil {
		return err
	}

	var made *fleet.CreateLeaseResult
	var credential []byte
	path := opt.New.Get(c)
	switch path {
	case "":
		made, err = access.CreateLease(c.Context, api, req)
	case "-":
		if err := env.MakeOutputPrivate(); err != nil {
			return err
		}
		made, credential, err = access.CreateLeaseText(c.Context, api, req)
	default:
		made, err = access.CreateLeaseFile(c.Context, api, req, path)
	}
	if err != nil {
		return err
	}

	l := made.Lease
	summary := fmt.Sprintf("lease %s %s, until %s", l.Name, accessterms.HeldText(l.May, l.Roles), display.Date(l.Until))
	if credential != nil {
		env.Say(summary)
		_, err := fmt.Fprintf(env.Out, "%s\n", credential)
		return err
	}
	return env.Print(c, cmdenv.Result{Value: made, Names: []string{string(l.Name)}, Table: func(w io.Writer) {
		fmt.Fprintln(w, display.EscapeCell(summary))
		if path != "" {
			fmt.Fprintf(w, "credential  %s   use it with --credential or FLEET_CREDENTIAL\n", display.EscapeCell(path))
		}
	}})
}

func leaseLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := access.Leases(c.Context, api, fleet.DescribeLeasesRequest{Ended: cmdenv.Opt.All.Get(c)})
	if err != nil {
		return err
	}

	head := []string{"NAME", "STATUS", "UNTIL", "PARENT", "ROLES", "MAY", "REQUEST"}
	showLogins := slices.ContainsFunc(all, func(l fleet.LeaseView) bool { return l.Login != nil })
	if showLogins {
		head = append(head, "PROVIDER", "SUBJECT")
	}
	showUsers := slices.ContainsFunc(all, func(l fleet.LeaseView) bool { return l.Login != nil && personname.IsGenerated(l.Name) })
	if showUsers {
		head = append(head, "USER")
	}

	t := display.NewTable(head...)
	for _, l := range all {
		row := []string{
			string(l.Name), l.Status, display.Date(l.Until), string(l.Parent),
			strings.Join(l.Roles, " "), accessterms.GrantText(l.May), fmt.Sprintf("%.8s", l.Request),
		}
		login := cmp.Or(l.Login, &fleet.Login{})
		if showLogins {
			row = append(row, login.Provider, login.Subject)
		}
		if showUsers {
			row = append(row, login.User)
		}
		t.Add(row...)
	}

	names := operator.Map(all, func(l fleet.LeaseView) string { return string(l.Name) })
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeLeasesResult{Leases: all}, Names: names, Table: t.Write})
}

func leaseShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	l, err := access.FindLease(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	return env.Print(c, cmdenv.Result{Value: l, Names: []string{string(l.Name)}, Table: func(w io.Writer) {
		pairs := []string{
			"name", string(l.Name),
			"status", l.Status,
			"reason", l.Reason,
			"roles", strings.Join(l.Roles, " "),
			"may", accessterms.GrantText(l.May),
		}
		pairs = append(pairs, accessterms.OriginRows(l.Parent, l.Login)...)
		pairs = append(pairs,
			"created by", string(l.Creator),
			"request", l.Request,
			"since", display.Date(l.Created),
			"until", display.Date(l.Until),
			"key", l.Key)
		display.WriteProperties(w, pairs...)
	}})
}

// LeaseRm tries every name, so that a typo does not leave the other leases active.
func LeaseRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if cmdenv.Opt.DryRun.Get(c) {
		return defverbs.PreviewRevocations(c, api)
	}

	var notFound error
	own := false
	for _, name := range c.Args().Slice() {
		// Revoke the caller's own lease last, or the remaining requests would fail.
		if name == string(api.Operator()) {
			own = true
			continue
		}

		err := access.RevokeLease(c.Context, api, name, env.Say)
		if fleet.KindOf(err) == fleet.NotFound {
			notFound = errors.Join(notFound, err)
		} else if err != nil {
			return errors.Join(err, notFound)
		}
	}

	if own {
		err := access.RevokeLease(c.Context, api, string(api.Operator()), env.Say)
		return errors.Join(err, notFound)
	}
	return notFound
}
