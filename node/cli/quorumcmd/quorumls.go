package quorumcmd

// This file prints the members of the quorum, for "fleet quorum ls" and after each change.

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/voters"
	"fleet/node/spec/nodeset"
	"fleet/node/trust/ops"
)

func quorumLs(env *cmdenv.Env, c *cli.Context) error {
	api, err := env.Connect(c)
	if cmdenv.Opt.Stale.Get(c) && fleet.KindOf(err) == fleet.NoQuorum {
		// A voter that started without a quorum has no state yet, so it cannot authenticate operators.
		// The local agent can still list the voters.
		if h, localErr := env.Local(c).Health(c.Context); localErr == nil && len(h.Members) > 0 {
			env.Tellf("%s; details are unavailable until a majority of voters is running\n", display.EscapeCell(h.Message))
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

		// Only "ls" shows logs and keys. After a change they would mislead: new voters
		// are still catching up, and a key differs from the fingerprint that the user has just compared.
		brief := c.Command.Name != "ls"
		writeMembers(env, w, q.Members, brief)

		if q.Threshold > 0 {
			fmt.Fprintf(env.Err, "%s required to authorize a command\n", display.Count(q.Threshold, "voter"))
		}
	}})
}

// writeMembers writes the table of quorum members. A brief one omits their logs and keys.
func writeMembers(env *cmdenv.Env, w io.Writer, members []fleet.QuorumMember, brief bool) {
	var newest uint64
	for _, m := range members {
		newest = max(newest, m.AppliedIndex)
	}

	t := display.NewTable("NAME", "ID", "ROLE", "ONLINE", "APPLIED", "DATA", "ADDRESS", "EXPIRES", "QUORUM KEY")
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
		if at := m.CertificateExpires; at != 0 {
			expires = display.UntilInYears(env.Now(), at)
		}

		if brief {
			t.Add(m.Name, string(m.InstanceId), role, online, m.Address, expires)
			continue
		}
		t.Add(m.Name, string(m.InstanceId), role, online, fmt.Sprint(m.AppliedIndex), lagText(m, newest), m.Address, expires, m.Fingerprint)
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
