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
	"fleet/node/operator/voters"
	"fleet/node/spec/nodeset"
	"fleet/node/system/config"
)

func (e *env) quorumCommand() *cli.Command {
	return &cli.Command{
		Name: "quorum", Category: categoryNouns, Usage: "the hosts that decide",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list", "show"}, Usage: "list voters and eligible hosts",
				Description: `Example:
  fleet quorum ls --stale

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.quorumLs),
			leaf(&cli.Command{
				Name: "add", ArgsUsage: "NODE...", Usage: "make hosts voters",
				Description: `It runs where the root key is. Each host's request is fetched and its
fingerprint shown: compare it with the one that "fleet status" shows on that
host. No private key travels. One, three or five hosts vote; of an even number
the last stays eligible until another joins it.

Example:
  fleet quorum add host2 host3 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag()}, yesFlag("do not ask whether the fingerprints are right"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, -1, e.withRootKey(e.quorumAdd)),
			leaf(&cli.Command{
				Name: "remove", Aliases: []string{"rm", "delete"}, ArgsUsage: "NODE...", Usage: "take hosts out of the quorum",
				Description: `The host votes no more, its quorum certificate counts nowhere, and it goes on as
an ordinary host. A leader hands over first. What its issuing key certified
counts for 7 more days, in which the hosts renew; with --compromised for no
second, and they renew at once. To remove it from the fleet too, run "fleet node
rm" afterwards.

One, three or five hosts vote, so from three voters none can be removed alone:
replace it, or name two. With one voter left one signature makes a ticket, and
when that host stops nothing can be decided. A host that only follows the log
(eligible) is removed without the root key.

What would leave fewer than a majority that answers is refused: nothing could be
decided any more. --force goes on all the same; if those that are silent do not
come back, only "fleet quorum recover" helps, which may lose what was decided.

Examples:
  fleet quorum remove host4 host5 --root-key /media/usb/acme.key
  fleet quorum remove host4 host5 --compromised --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag(), compromisedFlag(), forceFlag()}, yesFlag("do not ask"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, -1, e.quorumRemove),
			leaf(&cli.Command{
				Name: "replace", ArgsUsage: "NODE NODE", Usage: "have a host vote in the place of another",
				Description: `The second host votes in the place of the first, in one step of trust.json, so
that the number of voters stays what it is. It follows the log first and votes
when it has caught up; then the first votes no more, as with "fleet quorum
remove". The first may be dead. Compare the fingerprint with the one that "fleet
status" shows on the second.

Example:
  fleet quorum replace host2 host4 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag(), compromisedFlag(), forceFlag()}, yesFlag("do not ask whether the fingerprint is right"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 2, 2, e.withRootKey(e.quorumReplace)),
			leaf(&cli.Command{
				Name: "renew", ArgsUsage: "[NODE...]", Usage: "sign new certificates for voters",
				Description: `Certificates of the quorum last 400 days; "fleet status" warns 60 days before, and
"fleet quorum ls" shows when they end. The keys stay, and trust.json does: only
certificates are signed and sent. Without NODE, for all voters.

When those of too many voters have ended they do not speak with each other any
more. --here then renews those of this host, whose agent must be stopped; do so
on each voter, and start them.

Examples:
  fleet quorum renew --root-key /media/usb/acme.key
  fleet quorum renew --here --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{
					rootKeyFlag(),
					&cli.BoolFlag{Name: "here", Usage: "renew the certificates in this host's data directory, without the fleet"},
					&cli.StringFlag{Name: "config", Usage: "`FILE` instead of " + config.DefaultFile + ", for --here"},
					&cli.StringFlag{Name: "data-dir", Usage: "`DIR` with the host's data, for --here (default: the configuration's)"},
				}, outputFlag(), clientFlags(), timeoutFlag()),
			}, 0, -1, e.quorumRenew),
			e.quorumRecoverCommand(),
		},
	}
}

const rootKeyHelp = `The passphrase of the root key, if it has one, is asked for, or read from the
file that FLEET_ROOT_PASSPHRASE_FILE names.

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`

func rootKeyFlag() cli.Flag {
	return &cli.StringFlag{Name: "root-key", Usage: "`FILE` with the fleet's root key"}
}

func compromisedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "compromised", Usage: "the host or its keys may be in wrong hands: what it certified counts no more at once"}
}

func forceFlag() cli.Flag {
	return &cli.BoolFlag{Name: "force", Usage: "also if fewer than a majority of the voters would answer"}
}

func (e *env) quorumLs(c *cli.Context) error {
	api, err := e.connect(c)
	if c.Bool("stale") && fleet.KindOf(err) == fleet.NoQuorum {
		// A voter that started without the others has no state yet, and knows no
		// operator. Its agent knows who votes.
		if h, localErr := e.local(c).Health(c.Context); localErr == nil && len(h.Members) > 0 {
			fmt.Fprintf(e.err, "%s; no more is known until a majority of the voters runs\n", escapeCell(h.Message))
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
	q, err := readAnyway[fleet.DescribeQuorumResult](c, api, "DescribeQuorum", fleet.DescribeQuorumRequest{})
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
	var ids []string
	for _, m := range q.Members {
		ids = append(ids, string(m.InstanceId))
	}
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
			fmt.Fprintf(e.err, "%s to sign a ticket; trust version %d\n", count(q.Threshold, "voter"), q.TrustVersion)
		}
	}})
}

// openRootKey reads the root key of this fleet. Its error says what to type.
func (e *env) openRootKey(c *cli.Context) (*identity.RootKeyFile, identity.PrivateKey, error) {
	if c.String("root-key") == "" {
		return nil, identity.PrivateKey{}, usagef("which root key?").WithHint("--root-key FILE, the file that \"fleet init\" wrote")
	}
	file, root, err := identity.OpenRootKeyFile(c.String("root-key"), e.passphrase)
	var path *fs.PathError
	if errors.As(err, &path) {
		err = fleet.Errorf(fleet.NotFound, "--root-key: %w", path).WithHint("the file that \"fleet init\" wrote, on the media where it is kept")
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
	done, err := r.Commit(c.Context, plan, c.Bool("force"))
	if err != nil {
		return err
	}
	if len(plan.Removed) == 0 && len(plan.Eligible) > 0 {
		fmt.Fprintf(e.err, "eligible: %s; one more host makes a quorum of %d: fleet quorum add NODE --root-key %s\n",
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
	return e.commitQuorum(c, r, plan, "Are these the fingerprints that \"fleet status\" shows on those hosts?")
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
	e.say("voters then: " + nameList(plan.Voters, r.Names))
	if len(plan.Voters) == 1 && len(r.Trust.Voters) > 1 {
		e.warningLines([]fleet.Warning{{
			Message: "with one voter, one stolen host is enough to make every host run something, and nothing is decided while it is away",
		}})
	}
	return e.commitQuorum(c, r, plan, fmt.Sprintf("Take %s out of the quorum of the fleet %s?", nameList(plan.Removed, r.Names), r.API.FleetName()))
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
	return e.commitQuorum(c, r, plan, "Is this the fingerprint that \"fleet status\" shows on that host?")
}

func (e *env) quorumRenew(c *cli.Context) error {
	if c.Bool("here") {
		return e.renewHere(c)
	}
	if c.IsSet("data-dir") || c.IsSet("config") {
		return usagef("--data-dir and --config are for --here")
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
		return usagef("--here is this host: it takes no NODE")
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
	fmt.Fprintf(e.err, "voters then: %s\n", escapeCell(nameList(plan.Voters, names)))
}

func nameList(ids []fleet.NodeID, names map[fleet.NodeID]string) string {
	all := make([]string, 0, len(ids))
	for _, id := range ids {
		all = append(all, firstOf(names[id], string(id)))
	}
	slices.SortFunc(all, nodeset.Compare)
	return strings.Join(all, ", ")
}
