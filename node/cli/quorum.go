package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/voters"
	"fleet/node/spec/nodeset"
	"fleet/node/system/config"
	"fleet/node/trust/ops"
)

func (e *env) quorumCommand() *cli.Command {
	return &cli.Command{
		Name: "quorum", Category: categoryNouns, Usage: "manage the voters",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list", "show"}, Usage: "list voters and eligible hosts",
				Description: `Example:
  fleet quorum ls --stale` + requestExits,
				Flags: readFlags(),
			}, 0, 0, e.quorumLs),
			leaf(&cli.Command{
				Name: "add", ArgsUsage: "NODE...", Usage: "make hosts voters",
				Description: `Make hosts voters, using the root key. Compare each fingerprint shown with the one in
"fleet status" on that host. It covers the host's ID and two keys, so it differs from
the QUORUM KEY shown afterwards. No private key is transferred.

A fleet has one, three or five voters. With an even number, the last host stays
eligible until you add another.

Example:
  fleet quorum add host2 host3 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag()}, yesFlag("skip the fingerprint confirmation"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, -1, e.withRootKey(e.quorumAdd)),
			leaf(&cli.Command{
				Name: "remove", Aliases: []string{"rm", "delete"}, ArgsUsage: "NODE...", Usage: "remove hosts from the quorum",
				Description: `Demote voters to ordinary hosts and revoke their quorum certificates. A leader
transfers leadership first. Certificates they issued stay valid for 7 days while
hosts renew; --compromised revokes them immediately and hosts renew at once. To
remove a host from the fleet too, run "fleet node rm" afterwards.

A fleet has one, three or five voters, so you cannot remove just one of three:
replace it, or remove two. A single voter authorises commands alone, and there is no
quorum while it is down. Removing an eligible host does not require the root key.

A change that would leave no reachable majority is refused without --force. If the
unreachable voters then never return, you need "fleet quorum recover", which may lose
committed changes.

Examples:
  fleet quorum remove host4 host5 --root-key /media/usb/acme.key
  fleet quorum remove host4 host5 --compromised --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag(), compromisedFlag(), forceFlag()}, yesFlag("skip the confirmation prompt"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, -1, e.quorumRemove),
			leaf(&cli.Command{
				Name: "replace", ArgsUsage: "NODE NODE", Usage: "replace a voter with another host",
				Description: `Replace the first host with the second in a single update of trust.json, keeping the
number of voters. The second host votes once it has caught up with the log. The
first, which may be offline, is then demoted as by "fleet quorum remove".

Compare the fingerprint with the one in "fleet status" on the second host.

Example:
  fleet quorum replace host2 host4 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag(), compromisedFlag(), forceFlag()}, yesFlag("skip the fingerprint confirmation"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 2, 2, e.withRootKey(e.quorumReplace)),
			leaf(&cli.Command{
				Name: "renew", ArgsUsage: "[NODE...]", Usage: "renew voter certificates",
				Description: `Renew the certificates of the named voters, or of all. Keys and trust.json do not
change. Certificates last 400 days; "fleet quorum ls" shows when they expire, and
"fleet status" warns 60 days before.

If too many have expired, the voters cannot connect to each other. On each voter,
stop the agent, renew with --here, and start it again ("systemctl start fleet").

Examples:
  fleet quorum renew --root-key /media/usb/acme.key
  fleet quorum renew --here --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{
					rootKeyFlag(),
					&cli.BoolFlag{Name: "here", Usage: "renew the certificates in this host's data directory, without contacting the fleet"},
					&cli.StringFlag{Name: "config", Usage: "configuration `FILE` to use instead of " + config.DefaultFile + ", for --here"},
					&cli.StringFlag{Name: "data-dir", Usage: "data directory `DIR`, for --here (default: from the configuration)"},
				}, outputFlag(), clientFlags(), timeoutFlag()),
			}, 0, -1, e.quorumRenew),
			e.quorumRecoverCommand(),
		},
	}
}

const rootKeyHelp = `If the root key has a passphrase, you are prompted for it, or it is read from the
file named by FLEET_ROOT_PASSPHRASE_FILE.` + requestExits

func rootKeyFlag() cli.Flag {
	return &cli.StringFlag{Name: "root-key", Usage: "`FILE` with the fleet's root key"}
}

func compromisedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "compromised", Usage: "treat the host as compromised: immediately revoke the certificates it issued"}
}

func forceFlag() cli.Flag {
	return &cli.BoolFlag{Name: "force", Usage: "proceed even if no majority of voters would be reachable"}
}

func (e *env) quorumLs(c *cli.Context) error {
	api, err := e.connect(c)
	if c.Bool("stale") && fleet.KindOf(err) == fleet.NoQuorum {
		// A voter that started without the others has no state yet, and knows no
		// operator. Its agent knows who votes.
		if h, localErr := e.local(c).Health(c.Context); localErr == nil && len(h.Members) > 0 {
			fmt.Fprintf(e.err, "%s; details are unavailable until a majority of voters is running\n", escapeCell(h.Message))
			return e.showQuorum(c, &fleet.DescribeQuorumResult{Members: h.Members})
		}
	}
	if err != nil {
		return err
	}
	defer api.Close()
	return e.printQuorum(c, api)
}

func (e *env) printQuorum(c *cli.Context, api *client.Client) error {
	q, err := voters.ReadAnyway(c.Context, api, ops.DescribeQuorum, fleet.DescribeQuorumRequest{})
	if q == nil {
		return err
	}
	return errors.Join(err, e.showQuorum(c, q))
}

// printDecided shows the quorum after a change.
func (e *env) printDecided(c *cli.Context, api *client.Client, done *fleet.ChangeQuorumResult) error {
	if q := voters.Await(c.Context, api, done); q != nil {
		return e.showQuorum(c, q)
	}
	return e.printQuorum(c, api)
}

func (e *env) showQuorum(c *cli.Context, q *fleet.DescribeQuorumResult) error {
	ids := operator.Map(q.Members, func(m fleet.QuorumMember) string { return string(m.InstanceId) })
	return e.print(c, result{value: q, names: ids, table: func(w io.Writer) {
		slices.SortFunc(q.Members, func(a, b fleet.QuorumMember) int { return nodeset.Compare(a.Name, b.Name) })
		t := newTable("NAME", "ID", "ROLE", "ANSWERS", "APPLIED", "ADDRESS", "EXPIRES", "QUORUM KEY")
		for _, m := range q.Members {
			answers := "no"
			if m.Reachable {
				answers = "yes"
			}
			expires := ""
			if m.CertificateExpires != 0 {
				expires = until(e.now(), m.CertificateExpires)
			}
			t.add(m.Name, string(m.InstanceId), roleText(m.Role, m.Leader), answers, fmt.Sprint(m.AppliedIndex),
				m.Address, expires, m.Fingerprint)
		}
		t.write(w)
		if q.Threshold > 0 {
			fmt.Fprintf(e.err, "%s required to authorise a command; trust version %d\n", count(q.Threshold, "voter"), q.TrustVersion)
		}
	}})
}

// openRootKey reads the root key of this fleet. Its error says what to type.
func (e *env) openRootKey(c *cli.Context) (*identity.RootKeyFile, identity.PrivateKey, error) {
	if c.String("root-key") == "" {
		return nil, identity.PrivateKey{}, usagef("--root-key is required").WithHint("use --root-key FILE with the file that \"fleet init\" wrote")
	}
	if path := c.String("root-key"); identity.IsJoinToken(path) && len(path) > 100 {
		return nil, identity.PrivateKey{}, fleet.Errorf(fleet.NotFound, "--root-key takes a file, but this is a join token").
			WithHint("specify the file that \"fleet init --root-key\" created")
	}
	file, root, err := identity.OpenRootKeyFile(c.String("root-key"), e.passphrase)
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = fleet.Errorf(fleet.NotFound, "--root-key: %w", path).WithHint("specify the file that \"fleet init\" wrote, and check that its storage is mounted")
	}
	return file, root, err
}

// withRootKey is an action that changes the quorum with the root key.
func (e *env) withRootKey(action func(*cli.Context, *voters.Change) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.String("root-key") == "" { // before anything is asked for
			_, _, err := e.openRootKey(c)
			return err
		}
		return e.connected(func(c *cli.Context, api *client.Client) error {
			file, root, err := e.openRootKey(c)
			if err != nil {
				return err
			}
			r := &voters.Change{API: api, File: file, Root: root, Now: e.now, Note: e.say, Warn: e.warningLines}
			if err := r.Load(c.Context); err != nil {
				return err
			}
			return action(c, r)
		})(c)
	}
}

// commitQuorum commits a plan once the question is answered, and shows the new quorum.
func (e *env) commitQuorum(c *cli.Context, r *voters.Change, plan *enrol.VoterPlan, question string) error {
	if err := e.confirmUnlessYes(c, question); err != nil {
		return err
	}
	finished := e.whileWaiting("waiting for the voters to commit the change; a new voter first copies the log")
	done, err := r.Commit(c.Context, plan, c.Bool("force"))
	finished()
	if err != nil {
		return err
	}
	if len(plan.Removed) == 0 && len(plan.Eligible) > 0 {
		fmt.Fprintf(e.err, "eligible: %s; add one more host to reach %d voters: fleet quorum add NODE --root-key %s\n",
			escapeCell(nameList(plan.Eligible, r.Names)), len(plan.Voters)+2, r.File.Path)
	}
	return e.printDecided(c, r.API, done)
}

func (e *env) quorumAdd(c *cli.Context, r *voters.Change) error {
	plan, err := r.PlanAdd(c.Context, c.Args().Slice())
	if err != nil {
		return err
	}
	if plan == nil {
		return e.printQuorum(c, r.API)
	}
	e.showPlan(plan, r.Names)
	return e.commitQuorum(c, r, plan, "Do these fingerprints match \"fleet status\" on those hosts?")
}

func (e *env) quorumRemove(c *cli.Context) error {
	signed := e.withRootKey(func(c *cli.Context, r *voters.Change) error { return e.takeOut(c, r, c.Args().Slice()) })
	if c.String("root-key") != "" {
		return signed(c)
	}
	return e.connected(func(c *cli.Context, api *client.Client) error {
		done, err := voters.RemoveEligible(c.Context, api, c.Args().Slice(), e.say)
		switch {
		case errors.Is(err, voters.ErrNeedsRootKey):
			return signed(c) // it asks for --root-key
		case err != nil:
			return err
		case done == nil:
			return e.printQuorum(c, api)
		}
		return e.printDecided(c, api, done)
	})(c)
}

// takeOut has hosts vote no more, those that still do, and ends what compromised ones
// certified.
func (e *env) takeOut(c *cli.Context, r *voters.Change, names []string) error {
	plan, err := r.PlanRemove(c.Context, names, c.Bool("compromised"))
	if err != nil {
		return err
	}
	if plan == nil {
		return e.printQuorum(c, r.API)
	}
	e.say("voters after this change: " + nameList(plan.Voters, r.Names))
	if len(plan.Voters) == 1 && len(r.Trust.Voters) > 1 {
		e.warningLines([]fleet.Warning{{
			Message: "with one voter, compromising that host is enough to run commands on every host, and there is no quorum while it is offline",
		}})
	}
	return e.commitQuorum(c, r, plan, fmt.Sprintf("Remove %s from the quorum of fleet %s?", nameList(plan.Removed, r.Names), r.API.FleetName()))
}

func (e *env) quorumReplace(c *cli.Context, r *voters.Change) error {
	plan, err := r.PlanReplace(c.Context, c.Args().Get(0), c.Args().Get(1), c.Bool("compromised"))
	if err != nil {
		return err
	}
	if plan == nil {
		return e.takeOut(c, r, c.Args().Slice()[:1])
	}
	e.showPlan(plan, r.Names)
	return e.commitQuorum(c, r, plan, "Does this fingerprint match \"fleet status\" on that host?")
}

func (e *env) quorumRenew(c *cli.Context) error {
	if c.Bool("here") {
		return e.renewHere(c)
	}
	if c.IsSet("data-dir") || c.IsSet("config") {
		return usagef("--data-dir and --config require --here")
	}
	return e.withRootKey(func(c *cli.Context, r *voters.Change) error {
		done, err := r.Renew(c.Context, c.Args().Slice())
		if err != nil {
			return err
		}
		return e.printDecided(c, r.API, done)
	})(c)
}

// renewHere renews the certificates in a data directory.
func (e *env) renewHere(c *cli.Context) error {
	if c.Args().Present() {
		return usagef("--here applies to this host and takes no NODE")
	}
	cfg, err := e.hostConfig(c)
	if err != nil {
		return err
	}
	file, root, err := e.openRootKey(c)
	if err != nil {
		return err
	}
	until, err := enrol.RenewHere(cfg.DataDir, root, file, e.now())
	if err != nil {
		return err
	}
	fmt.Fprintf(e.out, "certificates until %s\n", until.UTC().Format(time.DateOnly))
	fmt.Fprintf(e.out, "start  %s\n", agentHint(c, cfg))
	return nil
}

func (e *env) showPlan(plan *enrol.VoterPlan, names map[fleet.NodeID]string) {
	t := newTable("NAME", "ID", "WILL BE", "FINGERPRINT")
	for _, candidate := range plan.Candidates {
		will := fleet.RoleNameVoter
		if slices.Contains(plan.Eligible, candidate.Node) {
			will = fleet.RoleNameEligible
		}
		t.add(names[candidate.Node], string(candidate.Node), will, candidate.Fingerprint())
	}
	t.write(e.err)
	fmt.Fprintf(e.err, "voters after this change: %s\n", escapeCell(nameList(plan.Voters, names)))
}

func nameList(ids []fleet.NodeID, names map[fleet.NodeID]string) string {
	all := operator.Map(ids, func(id fleet.NodeID) string { return firstOf(names[id], string(id)) })
	slices.SortFunc(all, nodeset.Compare)
	return strings.Join(all, ", ")
}
