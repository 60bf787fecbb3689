package cmdenv

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/system/config"
)

// SelectTargetsHint lists the flags that select hosts, for use in hints.
const SelectTargetsHint = "--all, --node SET, --target NAME or --label KEY=VALUE"

// SelectFlags returns the host selection flags. The short names match ClusterShell's.
func SelectFlags() []cli.Flag {
	return []cli.Flag{
		Opt.All.Define("select all hosts", "a"),
		Opt.Node.Define("select the hosts in `SET`: names, IDs, web[01-20], web*, @TARGET, @*, @./FILE; comma-separated or repeated", "w"),
		Opt.Target.Define("select the hosts of the saved target `NAME`, like --node @NAME; repeatable", "g"),
		Opt.Exclude.Define("exclude the hosts in `SET` from the selection", "x"),
		Opt.Label.Define("select hosts with the label `KEY=VALUE`; KEY=A,B matches either, KEY!=VALUE negates; if repeated, all must match", "l"),
	}
}

// SelectArgument turns a command's optional argument SET into --node, because ReadSelection reads only flags.
func SelectArgument(c *cli.Context) error {
	if set := c.Args().First(); set != "" {
		return c.Set(Opt.Node.Name, set)
	}
	return nil
}

// ReadSelection reads the host selection flags.
func ReadSelection(c *cli.Context) (targets.Selector, error) {
	return ReadSelectionExcept(c, Opt.Exclude.Get(c))
}

// AllExceptExcluded selects all hosts except those of --exclude, for a command without the
// other selection flags.
func AllExceptExcluded(c *cli.Context) (s targets.Selector, err error) {
	s.All = true
	s.Exclude, err = readHostSets(Opt.Exclude.Get(c), &s.Origin)
	if err != nil {
		return s, err
	}

	for _, set := range s.Exclude {
		if err := targets.CheckSet(set); err != nil {
			return s, fmt.Errorf("--exclude: %w", err)
		}
	}
	return s, nil
}

// ReadSelectionExcept is ReadSelection with other values in place of those of --exclude.
func ReadSelectionExcept(c *cli.Context, exclude []string) (s targets.Selector, err error) {
	s.All = Opt.All.Get(c)
	s.Labels, s.Without, err = LabelFilters(c)
	if err != nil {
		return s, err
	}

	s.Sets, err = readHostSets(Opt.Node.Get(c), &s.Origin)
	if err != nil {
		return s, err
	}
	s.Exclude, err = readHostSets(exclude, &s.Origin)
	if err != nil {
		return s, err
	}
	for _, name := range Opt.Target.Get(c) {
		if _, err := fleet.ParseTargetName(name); err != nil {
			return s, err
		}
		s.Sets = append(s.Sets, "@"+name)
	}
	return s, checkSelector(c, &s)
}

// checkSelector rejects a selection that is empty, contradictory or malformed, without connecting.
func checkSelector(c *cli.Context, s *targets.Selector) error {
	blank := func(set string) bool { return strings.TrimSpace(set) == "" }
	if slices.ContainsFunc(s.Sets, blank) {
		return Usagef("--node is empty")
	}
	if slices.ContainsFunc(s.Exclude, blank) {
		return Usagef("--exclude is empty")
	}

	labels := len(s.Labels) + len(s.Without)
	none := !s.All && len(s.Sets) == 0 && labels == 0
	switch {
	case s.All && (len(s.Sets) > 0 || labels > 0):
		return Usagef("--all cannot be used with --node, --target or --label").
			WithHint("to leave out some hosts, use --all --exclude SET")
	case none && len(s.Exclude) > 0:
		return Usagef("no target hosts specified").WithHint("--exclude only narrows a selection: use --all --exclude SET")
	case none && c.Command.Name != "run":
		return Usagef("no target hosts specified").WithHint("use " + SelectTargetsHint)
	case none:
		return Usagef("no target hosts specified").
			WithHint("use " + SelectTargetsHint + "; or put the hosts first: fleet run SET -- COMMAND")
	}

	for _, set := range slices.Concat(s.Sets, s.Exclude) {
		if err := targets.CheckSet(set); err != nil {
			return err
		}
	}
	return nil
}

// ActsOnLabels reports whether a command changes the hosts that its --label selects. The
// commands listed here do not: they are read-only, or their --label has a different syntax.
func ActsOnLabels(command string) bool {
	exempt := []string{
		"node ls", "inventory outliers", "patch status", "access who", "cve ls", "cve show",
		"hardening ls", "hardening report", "hardening rules",
		"activation create", "role put", "param grant put", "param grant rm",
	}
	return !slices.Contains(exempt, command)
}

// checkLabels stops a command whose --label would select more hosts than intended.
func (e *Env) checkLabels(c *cli.Context, api *client.Client) error {
	if !Opt.Label.IsSet(c) || !ActsOnLabels(RunningCommand(c)) {
		return nil
	}

	with, _, err := LabelFilters(c)
	if err != nil {
		return err
	}

	notes, err := targets.CheckLabels(c.Context, api, Opt.Label.Get(c))
	passedCheck := err == nil && len(notes) == 0

	// A "put" command stores its labels. One that matches no host may be a typo, but it may also be
	// meant for future hosts, so it gets only a note.
	if c.Command.Name == "put" && passedCheck {
		if suggestion := targets.SuggestLabel(c.Context, api, with); suggestion != "" {
			notes = []string{"a label matches no host; " + suggestion}
		}
	}

	if !Opt.Quiet.Get(c) { // otherwise cron would mail these notes on every run
		e.Notes(notes)
	}
	return err
}

// IsSelectionFlag reports whether an argument looks like a flag that selects hosts.
func IsSelectionFlag(arg string) bool {
	name, _, _ := strings.Cut(arg, "=")
	return slices.Contains([]string{"--all", "--node", "--target", "--label", "-l", "-w", "-g", "-a"}, name)
}

// ResolveNodes resolves names, IDs and node sets to hosts, without duplicates.
func ResolveNodes(c *cli.Context, api *client.Client, args []string) ([]fleet.NodeView, error) {
	isSet := func(arg string) bool { return nodeset.IsExpression(arg) || strings.Contains(arg, "\n") }
	if slices.ContainsFunc(args, isSet) {
		return ExpandSets(c, api, args)
	}

	const brief = true
	var nodes []fleet.NodeView
	for _, name := range args {
		n, err := targets.One(c.Context, api, strings.TrimSpace(name), brief)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(nodes, func(known fleet.NodeView) bool { return known.InstanceId == n.InstanceId }) {
			nodes = append(nodes, *n)
		}
	}
	return nodes, nil
}

// ExpandSets returns the hosts of node sets that are given as arguments.
func ExpandSets(c *cli.Context, api *client.Client, args []string) ([]fleet.NodeView, error) {
	s, err := expandArguments(c, api, args)
	if err != nil {
		return nil, err
	}
	return s.Nodes, nil
}

// expandArguments resolves node sets to the hosts on which the caller's roles allow all requests.
func expandArguments(c *cli.Context, api *client.Client, args []string, requests ...policy.Request) (*targets.Selection, error) {
	var origin targets.Origin
	sets, err := readHostSets(args, &origin)
	if err != nil {
		return nil, err
	}

	s, err := targets.Expand(c.Context, api, "", sets, requests...)
	return s, origin.Explain(c.Context, api, err)
}

// NodesFor is like ResolveNodes, limited to the hosts on which the caller's roles allow all requests.
func (e *Env) NodesFor(c *cli.Context, api *client.Client, args []string, requests ...policy.Request) ([]fleet.NodeView, error) {
	if !api.Limited() {
		return ResolveNodes(c, api, args)
	}
	e.watchForSkippedHosts(c)
	s, err := expandArguments(c, api, args, requests...)
	if err != nil {
		return nil, err
	}
	e.Notes(s.Notes)
	return s.Nodes, nil
}

// NoteHidden reports that a result covers only the hosts that the caller can read.
func (e *Env) NoteHidden(c *cli.Context, api *client.Client) {
	if access, err := targets.AccessOf(c.Context, api); err == nil && access.HidesHosts() {
		e.Notes([]string{"this covers only hosts " + access.Extent(policy.ReadHosts)})
	}
}

// Where narrows s to the hosts that the --where query returns, if the flag is set.
func (e *Env) Where(c *cli.Context, api *client.Client, s *targets.Selection) error {
	if !Opt.Where.IsSet(c) {
		return nil
	}
	if api.Limited() && len(s.Nodes) == 0 {
		return s.Require() // fails, and explains which hosts the caller's roles cover
	}

	answer, err := s.Where(c.Context, api, Opt.Where.Get(c))
	if err != nil {
		return err
	}
	e.QueryWarnings(answer.Warnings...)
	e.UnknownHosts(answer)

	queried := display.Count(answer.Hosts, "host")
	if len(s.Nodes) == 0 {
		return fleet.Errorf(fleet.NotFound, "--where matches none of %s", queried)
	}
	if len(s.Nodes) < answer.Hosts {
		e.Notes([]string{fmt.Sprintf("--where matches %d of %s: %s", len(s.Nodes), queried, FoldViews(s.Nodes))})
	}
	return e.reportUndecided(c, api, s, answer.Unknown)
}

// reportUndecided names the hosts that --where has left out of s without current data about them.
// They may match, so the command exits with ExitSome.
func (e *Env) reportUndecided(c *cli.Context, api *client.Client, s *targets.Selection, unknown []fleet.UnknownFacts) error {
	undecided := map[fleet.NodeID]string{}
	for _, u := range unknown {
		undecided[u.InstanceId] = u.Name
	}
	for _, n := range s.Nodes {
		delete(undecided, n.InstanceId)
	}

	if Opt.Online.Get(c) { // offline hosts would be skipped anyway
		const strict = false
		offline, err := targets.Offline(c.Context, api, undecided, strict)
		if err != nil {
			return err
		}
		for id := range offline {
			delete(undecided, id)
		}
	}

	if len(undecided) > 0 {
		names := nodeset.Fold(slices.Collect(maps.Values(undecided)))
		e.WarningLines([]fleet.Warning{{
			Message: "skipping hosts for which the answer to --where is unknown: " + names,
			Remedy:  "to leave them out on purpose, add --exclude " + ShellWord(names),
		}})
		e.ExitPartial(ExitSome)
	}
	return nil
}

// OnlyOnline removes offline hosts from s if --online is set.
func (e *Env) OnlyOnline(c *cli.Context, api *client.Client, s *targets.Selection) error {
	if !Opt.Online.Get(c) {
		return nil
	}

	offline, err := s.KeepOnline(c.Context, api)
	switch {
	case err != nil:
		return err
	case len(offline) == 0:
		return nil
	case len(s.Nodes) == 0:
		return fleet.Errorf(fleet.NotFound, "none of these hosts is online: %s", FoldViews(offline)).
			WithHint("see when they were last online: fleet node ls")
	case !Opt.Quiet.Get(c):
		e.Notes([]string{"skipping offline hosts: " + FoldViews(offline)})
	}
	return nil
}

// FoldViews returns the names of hosts as a node set, such as web[01-20].
func FoldViews(nodes []fleet.NodeView) string { return nodeset.Fold(targets.Names(nodes)) }

// ConfirmMany prompts before a command is sent to many hosts, if stdin is a terminal.
func (e *Env) ConfirmMany(c *cli.Context, hosts int) error {
	if Opt.Yes.Get(c) || !e.InTTY || hosts < cmp.Or(e.askFrom, config.DefaultAskFrom) {
		return nil
	}
	return e.Confirm(fmt.Sprintf("Run on %d hosts?", hosts))
}

// LabelFilters parses --label into required (KEY=VALUE) and excluded (KEY!=VALUE) labels. A
// host without the key matches KEY!=VALUE.
func LabelFilters(c *cli.Context) (with, without []fleet.LabelFilter, err error) {
	return targets.ParseLabels(Opt.Label.Get(c))
}

// QueryWarnings writes the warnings of an inventory query to stderr.
func (e *Env) QueryWarnings(all ...string) {
	for _, text := range all {
		fmt.Fprintf(e.Err, "warning: %s\n", display.EscapeCell(text))
	}
}

// UnknownHosts prints notes about hosts with stale or missing inventory.
func (e *Env) UnknownHosts(a *fleet.QueryInventoryResult) {
	e.Notes(query.UnknownNotes(a, e.Now()))
}

// SelectsHosts reports whether one of SelectFlags is set.
func SelectsHosts(c *cli.Context) bool {
	return flagdef.AnySet(c, Opt.All, Opt.Node, Opt.Target, Opt.Exclude, Opt.Label)
}
