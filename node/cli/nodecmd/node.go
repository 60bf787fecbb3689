package nodecmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/operator/sessions"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
)

// NodeCommand returns "fleet node".
func NodeCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(fleet.PingOnline, fleet.PingConnectionLost, fleet.PingUnknown), "STATUS")
	return &cli.Command{
		Name: "node", Aliases: []string{"nodes"}, Category: cmdenv.CategoryNouns, Usage: "manage hosts",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, ArgsUsage: "[NODE...]", Usage: "list hosts",
				Description: `Lists hosts. NODE is a name, an ID or a node set, as in "fleet run". Without an
operator credential, shows this host's local copy and its age.

Examples:
  fleet node ls
  fleet node ls 'web[01-20]!web07' --label role!=db
  fleet node ls --label env=prod,test --status ConnectionLost -o name` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), labelFlag(), []cli.Flag{
					opt.Status.Define("only hosts with this `STATUS`: Online, ConnectionLost, Unknown; comma-separated"),
					opt.Search.Define("only hosts that match every word of `TEXT`: a node set, KEY=VALUE, or part of a name, address or label value"),
					opt.Removed.Define("list hosts that were removed or left the fleet"),
				}, cmdenv.StaleFlag(), cmdenv.SocketFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.AnyArgs, nodeLs),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NODE", Usage: "show one host",
				Description: `Shows a host. "hostname" is the machine's own name, as of its last inventory. Its name
in the fleet changes only with "fleet node rename".

"sessions" is the running agent's policy, unknown if the host is offline. For all
hosts, query the table session_policy.

Example:
  fleet node show web1` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, cmdenv.Connected(nodeShow)),
			env.Leaf(&cli.Command{
				Name: "label", ArgsUsage: "NODE KEY=VALUE... [KEY-...]", Usage: "set or remove host labels",
				Description: `Sets a label with KEY=VALUE, or removes it with KEY-. Only operators can set labels,
because labels select hosts for commands. NODE may be a node set.

Examples:
  fleet node label web1 env=prod rack=b7
  fleet node label 'web[02-04]' role=web
  fleet node label web1 rack-` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(2), nodeLabel),
			env.Leaf(&cli.Command{
				Name: "rename", ArgsUsage: "NODE NAME", Usage: "rename a host",
				Description: `Changes a host's name in the fleet, not its system hostname. Names need not be
unique; IDs are.

Example:
  fleet node rename mi-0123456789abcdef0 web1` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.ExactArgs(2), nodeRename),
			nodeDrainCommand(env),
			nodeReleaseCommand(env),
			nodeRmCommand(env),
		},
	}
}

func labelFlag() []cli.Flag {
	return []cli.Flag{cmdenv.Opt.Label.Define("only hosts with the label `KEY=VALUE`; KEY=A,B matches either, KEY!=VALUE negates; if repeated, all must match", "l")}
}

func nodeLs(env *cmdenv.Env, c *cli.Context) error {
	labels, without, err := cmdenv.LabelFilters(c)
	if err != nil {
		return err
	}
	req := fleet.DescribeNodesRequest{
		Nodes:      c.Args().Slice(),
		Labels:     labels,
		PingStatus: operator.SplitCommas([]string{opt.Status.Get(c)}),
		Removed:    opt.Removed.Get(c),
	}
	if req.Removed && len(req.PingStatus) > 0 {
		return cmdenv.Usagef("--removed cannot be used with --status")
	}
	for _, s := range req.PingStatus {
		if s != fleet.PingOnline && s != fleet.PingConnectionLost && s != fleet.PingUnknown {
			return cmdenv.UnknownValue("--status", s, fleet.PingOnline, fleet.PingConnectionLost, fleet.PingUnknown)
		}
	}

	// Without a credential, fall back to the local agent's copy of the hosts. That copy is always
	// listed in full, so it cannot stand in for a filtered list.
	selectsHosts := len(req.Nodes) > 0 || len(cmdenv.Opt.Label.Get(c)) > 0 || opt.Search.IsSet(c)
	selectsStatus := len(req.PingStatus) > 0 || req.Removed
	api, err := env.Connect(c)
	if cmdenv.IsNoCredential(err) && !selectsHosts && !selectsStatus {
		return printLocalNodes(env, c, err)
	}
	if err != nil {
		return err
	}
	defer api.Close()

	nodes, err := findNodes(env, c, api, req)
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return targets.HasAny(n, without) })
	if len(nodes) == 0 {
		env.NoteHidden(c, api)
	}

	return env.Print(c, cmdenv.Result{
		Value: fleet.DescribeNodesResult{Nodes: nodes}, Names: targets.IDs(nodes),
		Table: func(w io.Writer) {
			if req.Removed {
				writeRemovedTable(w, nodes)
			} else {
				writeNodeTable(env, w, nodes)
			}
		},
	})
}

// findNodes returns the hosts that match req and --search. req.Nodes may contain node sets.
func findNodes(env *cmdenv.Env, c *cli.Context, api *client.Client, req fleet.DescribeNodesRequest) ([]fleet.NodeView, error) {
	// The request takes only names and IDs. For a node set such as web[01-20], ask for all hosts, and
	// keep the members of the set at the end.
	var inSet map[fleet.NodeID]string // names by ID; nil without a node set
	isNodeSet := func(arg string) bool { return nodeset.IsExpression(arg) || strings.Contains(arg, "\n") }
	if slices.ContainsFunc(req.Nodes, isNodeSet) {
		members, err := cmdenv.ResolveNodes(c, api, req.Nodes)
		if err != nil {
			return nil, err
		}
		inSet = targets.NamesByID(members)
		req.Nodes = nil
	}

	nodes, err := targets.Describe(c.Context, api, req)
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 && !req.Removed {
		if suggestion := targets.SuggestLabel(c.Context, api, req.Labels); suggestion != "" {
			env.Notes([]string{"a label matches no host; " + suggestion})
		}
	}

	nodes, notes, err := targets.Search(c.Context, api, nodes, opt.Search.Get(c))
	if err != nil {
		return nil, err
	}
	env.Notes(notes)

	if inSet != nil {
		nodes = slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return inSet[n.InstanceId] == "" })
	}
	return nodes, nil
}

func writeNodeTable(env *cmdenv.Env, w io.Writer, nodes []fleet.NodeView) {
	slices.SortFunc(nodes, targets.ByName)
	t := display.NewTable("NAME", "ID", "ROLE", "STATUS", "HEARD", "REACH", "ADDRESS", "VERSION", "LABELS")
	byID := targets.NamesByID(nodes)
	for _, n := range nodes {
		t.Add(n.Name, string(n.InstanceId), display.RoleText(n.Role, n.Leader), n.PingStatus, display.Ago(env.Now(), n.LastPing),
			display.ReachText(n.Reach, byID[n.ReachVia]), n.Address, n.AgentVersion, display.LabelText(n.Labels))
	}
	t.Write(w)

	for _, n := range nodes {
		if len(n.Holds) > 0 {
			env.Notes([]string{n.Name + " is out of service " + holdsText(n.Holds)})
		}
	}
	warnOfHostProblems(env, nodes)
}

// warnOfHostProblems prints each warning code once, with the hosts that have it.
func warnOfHostProblems(env *cmdenv.Env, nodes []fleet.NodeView) {
	hostsByCode := map[string][]string{}
	for _, n := range nodes {
		for _, code := range n.Warnings {
			hostsByCode[code] = append(hostsByCode[code], n.Name)
		}
	}
	for _, code := range slices.Sorted(maps.Keys(hostsByCode)) {
		problem := code
		if kind, known := warning.Of(code); known {
			problem = fmt.Sprintf("%s (%s)", kind.Title, code)
		}
		env.WarningLines([]fleet.Warning{{
			Message: nodeset.Fold(hostsByCode[code]) + ": " + problem,
			Remedy:  "for details, run fleet status on the host",
		}})
	}
}

// printLocalNodes lists the local agent's copy of the hosts, which needs no credential.
// If the agent cannot provide it, the original error, noCredential, is returned.
func printLocalNodes(env *cmdenv.Env, c *cli.Context, noCredential error) error {
	if err := cmdenv.CheckForm(c); err != nil {
		return err
	}
	local, err := env.Local(c).Nodes(c.Context)
	if err != nil {
		return noCredential
	}

	names := operator.Map(local.Nodes, func(n fleet.LocalNode) string { return string(n.InstanceId) })
	env.Tellf("showing this host's local copy, last confirmed %s (no operator credential)\n", display.Ago(env.Now(), local.AsOf))
	return env.Print(c, cmdenv.Result{Value: local, Names: names, Table: func(w io.Writer) {
		slices.SortFunc(local.Nodes, func(a, b fleet.LocalNode) int { return nodeset.Compare(a.Name, b.Name) })
		t := display.NewTable("NAME", "ID", "ROLE", "GOSSIP", "ADDRESS", "LABELS")
		for _, n := range local.Nodes {
			t.Add(n.Name, string(n.InstanceId), n.Role, n.Gossip, n.Address, display.LabelText(n.Labels))
		}
		t.Write(w)
	}})
}

// nodeDetail is the result of "fleet node show".
type nodeDetail struct {
	*fleet.NodeView
	SessionPolicy *sessions.Policy `json:"SessionPolicy"`      // null if unknown
	Hostname      string           `json:"Hostname,omitempty"` // absent if unknown
}

func nodeShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const brief = false
	n, err := targets.OneOrRemoved(c.Context, api, c.Args().First(), brief)
	if err != nil {
		return err
	}
	if n.Removed != nil {
		return showRemoved(env, c, n)
	}

	shown := nodeDetail{
		NodeView:      n,
		SessionPolicy: sessions.PolicyOf(c.Context, api, n.InstanceId),
		Hostname:      query.Hostname(c.Context, api, n.InstanceId),
	}

	table := func(w io.Writer) { writeNodeDetail(env, w, shown) }
	return env.Print(c, cmdenv.Result{Value: shown, Names: []string{string(n.InstanceId)}, Table: table})
}

func writeNodeDetail(env *cmdenv.Env, w io.Writer, n nodeDetail) {
	display.WriteProperties(w,
		"name", n.Name,
		"ID", string(n.InstanceId),
		"role", display.RoleText(n.Role, n.Leader),
		"status", n.PingStatus,
		"out of service", holdsText(n.Holds),
		"heard", display.Ago(env.Now(), n.LastPing),
		"reach", display.ReachText(n.Reach, string(n.ReachVia)),
		"address", n.Address,
		"version", n.AgentVersion,
		"labels", display.LabelText(n.Labels),
		"enrolled", display.Date(n.Enrolled),
		"activation", string(n.ActivationId),
		"replaces", string(n.Replaces),
		"warnings", strings.Join(n.Warnings, " "),
		"sessions", n.SessionPolicy.String(),
		"hostname", n.Hostname)

	if n.Hostname != "" && !strings.EqualFold(n.Hostname, n.Name) {
		env.Notes([]string{"the name in the fleet does not follow the hostname; to change it: fleet node rename " + string(n.InstanceId) + " NAME"})
	}
}
