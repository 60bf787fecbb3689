package quorumcmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/voters"
	"fleet/node/protocol/voterplan"
	"fleet/node/spec/nodeset"
	"fleet/node/system/config"
	"fleet/node/trust/ops"
)

// QuorumCommand returns "fleet quorum".
func QuorumCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "quorum", Category: cmdenv.CategoryNouns, Usage: "manage the voters",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list", "show"}, Usage: "list voters and eligible hosts",
				Description: `Example:
  fleet quorum ls --stale` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, quorumLs),
			env.Leaf(&cli.Command{
				Name: "add", ArgsUsage: "NODE...", Usage: "make hosts voters",
				Description: `Make hosts voters, using the root key. Compare each fingerprint shown with the one in
"fleet status" on that host. It covers the host's ID and two keys, so it differs from
the QUORUM KEY in "fleet quorum ls". No private key is transferred.

A fleet has one, three or five voters. With an even number, the last host stays
eligible until you add another.

Example:
  fleet quorum add host2 host3 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag()}, cmdenv.YesFlag("skip the fingerprint confirmation"),
					cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), withRootKey(quorumAdd)),
			env.Leaf(&cli.Command{
				Name: "remove", Aliases: []string{"rm", "delete"}, ArgsUsage: "NODE...", Usage: "remove hosts from the quorum",
				Description: `Demote voters to ordinary hosts and revoke their quorum certificates. A leader
transfers leadership first. Certificates they issued stay valid for 7 days while
hosts renew; --compromised revokes them immediately and hosts renew at once. To
remove a host from the fleet too, run "fleet node rm" afterwards.

A fleet has one, three or five voters, so you cannot remove just one of three:
replace it, or remove two. A single voter authorizes commands alone, and there is no
quorum while it is down. Removing an eligible host does not require the root key.

A change that would leave no reachable majority is refused without --force. If the
unreachable voters then never return, you need "fleet quorum recover", which may lose
committed changes.

Examples:
  fleet quorum remove host4 host5 --root-key /media/usb/acme.key
  fleet quorum remove host4 host5 --compromised --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag(), compromisedFlag(), forceFlag()},
					cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), quorumRemove),
			env.Leaf(&cli.Command{
				Name: "replace", ArgsUsage: "NODE NODE", Usage: "replace a voter with another host",
				Description: `Replace the first host with the second in a single update of trust.json, keeping the
number of voters. The second host votes once it has caught up with the log. The
first, which may be offline, is then demoted as by "fleet quorum remove".

Compare the fingerprint with the one in "fleet status" on the second host.

Example:
  fleet quorum replace host2 host4 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag(), compromisedFlag(), forceFlag()},
					cmdenv.YesFlag("skip the fingerprint confirmation"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.ExactArgs(2), withRootKey(quorumReplace)),
			env.Leaf(&cli.Command{
				Name: "renew", ArgsUsage: "[NODE...]", Usage: "renew voter certificates",
				Description: `Renew the certificates of the named voters, or of all. Keys and trust.json do not
change. You need this once if a release before 0.5.0 issued them: hosts and clients
of those releases reject them after 400 days. "fleet quorum ls" shows the dates, and
"fleet status" warns 60 days before. New certificates last 50 years.

If the voters reject each other's certificates, there is no quorum. On each voter,
stop the agent, renew with --here, and start it again ("systemctl start fleet").

Examples:
  fleet quorum renew --root-key /media/usb/acme.key
  fleet quorum renew --here --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.RootKeyFlag(),
					opt.Here.Define("renew the certificates in this host's data directory, without contacting the fleet"),
					hostconfig.Opt.Config.Define("configuration `FILE` to use instead of " + config.DefaultFile + ", for --here"),
					hostconfig.Opt.DataDir.Define("data directory `DIR`, for --here (default: from the configuration)"),
				}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.AnyArgs, quorumRenew),
			quorumRecoverCommand(env),
		},
	}
}

const rootKeyHelp = `If the root key has a passphrase, you are prompted for it, or it is read from the
file named by FLEET_ROOT_PASSPHRASE_FILE.` + cmdenv.RequestExits

func compromisedFlag() cli.Flag {
	return opt.Compromised.Define("treat the host as compromised: immediately revoke the certificates it issued")
}

func forceFlag() cli.Flag {
	return opt.Force.Define("proceed even if no majority of voters would be reachable")
}

func quorumLs(env *cmdenv.Env, c *cli.Context) error {
	api, err := env.Connect(c)
	if cmdenv.Opt.Stale.Get(c) && fleet.KindOf(err) == fleet.NoQuorum {
		// A voter that started without a quorum has no state yet, so it cannot authenticate operators.
		// The local agent can still list the voters.
		if h, localErr := env.Local(c).Health(c.Context); localErr == nil && len(h.Members) > 0 {
			fmt.Fprintf(env.Err, "%s; details are unavailable until a majority of voters is running\n", display.EscapeCell(h.Message))
			return showQuorum(env, c, &fleet.DescribeQuorumResult{Members: h.Members})
		}
	}
	if err != nil {
		return err
	}
	defer api.Close()
	return printQuorum(env, c, api)
}

// printQuorum shows the voters. Without a quorum, it shows one voter's view and still fails.
func printQuorum(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	q, err := voters.ReadAnyway(c.Context, api, ops.DescribeQuorum, fleet.DescribeQuorumRequest{})
	if q == nil {
		return err
	}
	return errors.Join(err, showQuorum(env, c, q))
}

// printCommitted shows the quorum after a change.
func printCommitted(env *cmdenv.Env, c *cli.Context, api *client.Client, done *fleet.ChangeQuorumResult) error {
	if q := voters.Await(c.Context, api, done); q != nil {
		return showQuorum(env, c, q)
	}
	return printQuorum(env, c, api)
}

func showQuorum(env *cmdenv.Env, c *cli.Context, q *fleet.DescribeQuorumResult) error {
	ids := operator.Map(q.Members, func(m fleet.QuorumMember) string { return string(m.InstanceId) })
	return env.Print(c, cmdenv.Result{Value: q, Names: ids, Table: func(w io.Writer) {
		slices.SortFunc(q.Members, func(a, b fleet.QuorumMember) int { return nodeset.Compare(a.Name, b.Name) })

		// Only "ls" shows logs and keys on a terminal. After a change they would mislead: new voters
		// are still catching up, and a key differs from the fingerprint that the user has just compared.
		brief := env.OutTTY && c.Command.Name != "ls"
		writeMembers(env, w, q.Members, brief)

		if q.Threshold > 0 {
			version := env.Wording(fmt.Sprintf("; trust version %d", q.TrustVersion), "")
			fmt.Fprintf(env.Err, "%s required to authorize a command%s\n", display.Count(q.Threshold, "voter"), version)
		}
	}})
}

// writeMembers writes the table of quorum members. A brief one omits their logs and keys.
// env.Wording keeps the text of earlier releases for scripts, and gives a terminal the second one.
func writeMembers(env *cmdenv.Env, w io.Writer, members []fleet.QuorumMember, brief bool) {
	var newest uint64
	for _, m := range members {
		newest = max(newest, m.AppliedIndex)
	}

	t := display.NewTable("NAME", "ID", "ROLE", env.Wording("ANSWERS", "ONLINE"),
		env.Wording("APPLIED", "DATA"), "ADDRESS", "EXPIRES", "QUORUM KEY")
	if brief {
		t = display.NewTable("NAME", "ID", "ROLE", "ONLINE", "ADDRESS", "EXPIRES")
	}

	for _, m := range members {
		role := display.RoleText(m.Role, m.Leader)
		online := "no"
		if m.Reachable {
			online = "yes"
		}
		expires := ""
		if m.CertificateExpires != 0 {
			expires = display.Until(env.Now(), m.CertificateExpires)
		}

		if brief {
			t.Add(m.Name, string(m.InstanceId), role, online, m.Address, expires)
			continue
		}
		applied := env.Wording(fmt.Sprint(m.AppliedIndex), lagText(m, newest))
		t.Add(m.Name, string(m.InstanceId), role, online, applied, m.Address, expires, m.Fingerprint)
	}
	t.Write(w)
}

// lagText compares a member's log with the newest index that any member has applied.
func lagText(m fleet.QuorumMember, newest uint64) string {
	switch {
	case !m.Reachable || m.AppliedIndex == 0:
		return "unknown"
	case m.AppliedIndex < newest:
		return display.Count(int(newest-m.AppliedIndex), "change") + " behind"
	}
	return "up to date"
}

// withRootKey is an action that changes the quorum with the root key.
func withRootKey(action func(*cmdenv.Env, *cli.Context, *voters.Change) error) cmdenv.Action {
	return func(env *cmdenv.Env, c *cli.Context) error {
		if cmdenv.Opt.RootKey.Get(c) == "" {
			// Let OpenRootKey report the missing flag now, before connecting or prompting.
			_, _, err := env.OpenRootKey(c)
			return err
		}

		return env.WithClient(c, func(api *client.Client) error {
			file, root, err := env.OpenRootKey(c)
			if err != nil {
				return err
			}
			r := &voters.Change{API: api, File: file, Root: root, Now: env.Now, Note: env.Say, Warn: env.WarningLines}
			if err := r.Load(c.Context); err != nil {
				return err
			}
			return action(env, c, r)
		})
	}
}

// commitQuorum asks for confirmation, commits a plan, and shows the new quorum.
func commitQuorum(env *cmdenv.Env, c *cli.Context, r *voters.Change, plan *voterplan.Plan, question string) error {
	votersChange := len(plan.Removed) > 0 || len(plan.Voters) != len(r.Trust.Voters)
	if votersChange {
		warnOfOldTokens(c.Context, env, r.API)
	}
	if err := env.ConfirmUnlessYes(c, question); err != nil {
		return err
	}

	finished := env.WhileWaiting("waiting for the voters to commit the change; a new voter first copies the log")
	done, err := r.Commit(c.Context, plan, opt.Force.Get(c))
	finished()
	if err != nil {
		return err
	}

	// The number of voters must be odd, so a surplus host stays eligible until it has a partner.
	if len(plan.Removed) == 0 && len(plan.Eligible) > 0 {
		nextOddSize := len(plan.Voters) + 2
		fmt.Fprintf(env.Err, "eligible: %s; add one more host to reach %d voters: fleet quorum add NODE --root-key %s\n",
			display.EscapeCell(nameList(plan.Eligible, r.Names)), nextOddSize, r.File.Path)
	}
	return printCommitted(env, c, r.API, done)
}

func quorumAdd(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
	plan, err := r.PlanAdd(c.Context, c.Args().Slice())
	if err != nil {
		return err
	}
	if plan == nil { // all of the hosts already vote
		return printQuorum(env, c, r.API)
	}
	showPlan(env, plan, r.Names)
	return commitQuorum(env, c, r, plan, "Do these fingerprints match \"fleet status\" on those hosts?")
}

func quorumRemove(env *cmdenv.Env, c *cli.Context) error {
	removeWithRootKey := withRootKey(func(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
		return demote(env, c, r, c.Args().Slice())
	})
	if cmdenv.Opt.RootKey.Get(c) != "" {
		return removeWithRootKey(env, c)
	}

	// Hosts that are only eligible can be removed without the root key.
	return env.WithClient(c, func(api *client.Client) error {
		done, err := voters.RemoveEligible(c.Context, api, c.Args().Slice(), env.Say)
		switch {
		case errors.Is(err, voters.ErrNeedsRootKey):
			return removeWithRootKey(env, c) // fails with "--root-key is required"
		case err != nil:
			return err
		case done == nil: // nothing had to change
			return printQuorum(env, c, api)
		}
		return printCommitted(env, c, api, done)
	})
}

// demote removes the named hosts from the quorum if they are still in it. With --compromised,
// it also revokes the certificates that they issued.
func demote(env *cmdenv.Env, c *cli.Context, r *voters.Change, names []string) error {
	plan, err := r.PlanRemove(c.Context, names, opt.Compromised.Get(c))
	if err != nil {
		return err
	}
	if plan == nil {
		return printQuorum(env, c, r.API)
	}

	env.Say("voters after this change: " + nameList(plan.Voters, r.Names))
	if len(plan.Voters) == 1 && len(r.Trust.Voters) > 1 {
		env.WarningLines([]fleet.Warning{{
			Message: "with one voter, compromising that host is enough to run commands on every host, and there is no quorum while it is offline",
		}})
	}
	question := fmt.Sprintf("Remove %s from the quorum of fleet %s?", nameList(plan.Removed, r.Names), r.API.FleetName())
	return commitQuorum(env, c, r, plan, question)
}

func quorumReplace(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
	plan, err := r.PlanReplace(c.Context, c.Args().Get(0), c.Args().Get(1), opt.Compromised.Get(c))
	if err != nil {
		return err
	}
	if plan == nil {
		// The replacement has already happened, but --compromised may still have to revoke the
		// certificates that the old voter issued.
		return demote(env, c, r, []string{c.Args().First()})
	}
	showPlan(env, plan, r.Names)
	return commitQuorum(env, c, r, plan, "Does this fingerprint match \"fleet status\" on that host?")
}

func quorumRenew(env *cmdenv.Env, c *cli.Context) error {
	if opt.Here.Get(c) {
		return renewHere(env, c)
	}
	if hostconfig.Opt.DataDir.IsSet(c) || hostconfig.Opt.Config.IsSet(c) {
		return cmdenv.Usagef("--data-dir and --config require --here")
	}

	renew := withRootKey(func(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
		done, err := r.Renew(c.Context, c.Args().Slice())
		if err != nil {
			return err
		}
		return printCommitted(env, c, r.API, done)
	})
	return renew(env, c)
}

// renewHere renews the certificates in a data directory.
func renewHere(env *cmdenv.Env, c *cli.Context) error {
	if c.Args().Present() {
		return cmdenv.Usagef("--here applies to this host and takes no NODE")
	}
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	file, root, err := env.OpenRootKey(c)
	if err != nil {
		return err
	}

	until, err := enrollment.RenewHere(cfg.DataDir, root, file, env.Now())
	if err != nil {
		return err
	}
	fmt.Fprintf(env.Out, "certificates until %s\n", until.UTC().Format(time.DateOnly))
	fmt.Fprintf(env.Out, "start  %s\n", hostconfig.AgentHint(c, cfg))
	return nil
}

func showPlan(env *cmdenv.Env, plan *voterplan.Plan, names map[fleet.NodeID]string) {
	t := display.NewTable("NAME", "ID", "WILL BE", "FINGERPRINT")
	for _, candidate := range plan.Candidates {
		will := fleet.RoleNameVoter
		if slices.Contains(plan.Eligible, candidate.Node) {
			will = fleet.RoleNameEligible
		}
		t.Add(names[candidate.Node], string(candidate.Node), will, candidate.Fingerprint())
	}
	t.Write(env.Err)
	fmt.Fprintf(env.Err, "voters after this change: %s\n", display.EscapeCell(nameList(plan.Voters, names)))
}

func nameList(ids []fleet.NodeID, names map[fleet.NodeID]string) string {
	all := operator.Map(ids, func(id fleet.NodeID) string { return cmdenv.FirstOf(names[id], string(id)) })
	slices.SortFunc(all, nodeset.Compare)
	return strings.Join(all, ", ")
}
