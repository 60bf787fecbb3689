package quorumcmd

// This file adds, removes and replaces voters. The list of voters is signed with the fleet's root
// key. Each command builds a plan, asks the user to confirm it, and commits it. An eligible host has
// been added to the quorum, but does not vote yet.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/voters"
	"fleet/node/protocol/voterplan"
	"fleet/node/spec/nodeset"
)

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

	finished := env.WhileWaiting(c, "waiting for the voters to commit the change; a new voter first copies the log")
	done, err := r.Commit(c.Context, plan, opt.Force.Get(c))
	finished()
	if err != nil {
		return err
	}

	// The number of voters must be odd, so a surplus host stays eligible until it has a partner.
	if len(plan.Removed) == 0 && len(plan.Eligible) > 0 {
		nextOddSize := len(plan.Voters) + 2
		env.Tellf("eligible: %s; add one more host to reach %d voters: fleet quorum add NODE --root-key %s\n",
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
	removeWithRootKey := withRootKey(demoteArgs)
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

// demoteArgs demotes the hosts that the command line names.
func demoteArgs(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
	return demote(env, c, r, c.Args().Slice())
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
