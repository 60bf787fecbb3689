package cli

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/node/system/config"
	"fleet/raftfsm/entry"
)

const (
	maxNamed           = entry.MaxTargetNodes
	everyNode          = "*"
	selectTargetsHint  = "--all, --node SET, --target NAME or --label KEY=VALUE"
	tooManyTargetsHint = "select more of them at once with --label"
)

// selectFlags say on which hosts. The short ones are those of ClusterShell.
func selectFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "run on every host"},
		&cli.StringSliceFlag{Name: "node", Aliases: []string{"w"},
			Usage: "run on the hosts `SET`: names or IDs, web[01-20], web*, @TARGET, @*, @./FILE with such; several with commas or repeated"},
		&cli.StringSliceFlag{Name: "target", Aliases: []string{"g"}, Usage: "run on the hosts of the saved target `NAME`, as --node @NAME; may be repeated"},
		&cli.StringSliceFlag{Name: "exclude", Aliases: []string{"x"}, Usage: "do not run on the hosts `SET`, whatever else selects them"},
		&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"},
			Usage: "run on hosts with the label `KEY=VALUE`; KEY=A,B is either, KEY!=VALUE all others; repeated, all must hold"},
	}
}

// maxHostFile is the largest file of hosts: each of maxNamed has room for its name and
// a word on it.
const maxHostFile = 1 << 20

// hostSets reads node sets as people keep them: also as files, @./FILE, and as what was
// in one ("$(cat hosts)"): lines, with commas or not, with comments, of any editor.
func hostSets(values []string) ([]string, error) {
	sets := make([]string, 0, len(values))
	for _, v := range values {
		v = strings.TrimPrefix(v, "\ufeff")
		path, isFile := strings.CutPrefix(v, "@")
		if isFile = isFile && strings.ContainsAny(path, `/\`); isFile {
			b, err := readCapped(path, maxHostFile)
			if err != nil {
				return nil, err
			}
			if b, err = savedtext.Decode(b); err != nil {
				return nil, usagef("%s: %s", path, err)
			}
			v = string(b)
		}
		if isFile || strings.ContainsAny(v, "\r\n") {
			var hosts []string
			for line := range strings.Lines(v) {
				line, _, _ = strings.Cut(line, "#")
				if line = strings.Trim(line, ", \t\r\n"); line != "" {
					hosts = append(hosts, line)
				}
			}
			v = strings.Join(hosts, ",")
		}
		if isFile && v == "" {
			return nil, usagef("%s names no host", path)
		}
		sets = append(sets, v)
	}
	return sets, nil
}

// selection is which hosts are meant.
type selection struct {
	all     bool
	sets    []string // node sets, joined
	exclude []string
	labels  []fleet.LabelFilter
	without []fleet.LabelFilter // hosts with one of these are not meant

	// After resolve.
	nodes []fleet.NodeView // whom it means now
	notes []string         // what a person should know about that
	named bool             // they are sent by ID; if not, the labels select

	targets []fleet.TargetView // saved targets that it is made of
}

// readSelection reads the flags. rest is the words of the command.
func readSelection(c *cli.Context) (s *selection, rest []string, err error) {
	rest = c.Args().Slice()
	s = &selection{all: c.Bool("all")}
	if s.labels, s.without, err = labelFilters(c); err != nil {
		return nil, nil, err
	}
	if s.sets, err = hostSets(c.StringSlice("node")); err != nil {
		return nil, nil, err
	}
	if s.exclude, err = hostSets(c.StringSlice("exclude")); err != nil {
		return nil, nil, err
	}
	for _, name := range c.StringSlice("target") {
		if _, err := fleet.ParseTargetName(name); err != nil {
			return nil, nil, err
		}
		s.sets = append(s.sets, "@"+name)
	}
	labels := len(s.labels) + len(s.without)
	none := !s.all && len(s.sets) == 0 && labels == 0
	for flag, sets := range map[string][]string{"--node": s.sets, "--exclude": s.exclude} {
		for _, set := range sets {
			if strings.TrimSpace(set) == "" {
				return nil, nil, usagef("%s names no host", flag)
			}
		}
	}
	switch {
	case s.all && (len(s.sets) > 0 || labels > 0):
		return nil, nil, usagef("--all is every host: --node and --label would mean fewer").withHint("all but some: --all --exclude SET")
	case none && len(s.exclude) > 0:
		return nil, nil, usagef("on which hosts?").withHint("--exclude takes hosts away from others: --all --exclude SET")
	case none && c.Command.Name != "run":
		return nil, nil, usagef("on which hosts?").withHint(selectTargetsHint)
	case none:
		return nil, nil, usagef("on which hosts?").withHint(selectTargetsHint + "; or the hosts first: fleet run SET -- COMMAND")
	}
	// What no fleet could mean is said before one is asked.
	for _, set := range slices.Concat(s.sets, s.exclude) {
		if err := checkSet(set); err != nil {
			return nil, nil, err
		}
	}
	return s, rest, nil
}

// selects reports whether an argument looks like a flag that selects hosts.
func selects(arg string) bool {
	name, _, _ := strings.Cut(arg, "=")
	return slices.Contains([]string{"--all", "--node", "--target", "--label", "-l", "-w", "-g", "-a"}, name)
}

// resolve finds out whom the selection means now. Whom it means is decided
// once more, by its labels, when the command is; names and sets become IDs
// here, and what is signed holds the IDs.
func (s *selection) resolve(c *cli.Context, api *client.Client) error {
	labelled, err := s.labelsOfTarget(c, api)
	if err != nil {
		return err
	}
	if labelled || len(s.sets) == 0 && len(s.exclude) == 0 && len(s.without) == 0 {
		s.nodes, err = describeNodes(c, api, fleet.DescribeNodesRequest{Labels: s.labels, Brief: true})
		return err
	}
	d, err := newDirectory(c, api)
	if err != nil {
		return err
	}
	chosen := d.all
	if len(s.sets) > 0 {
		if chosen, err = d.expand("--node", s.sets); err != nil {
			return err
		}
	}
	excluded, err := d.expand("--exclude", s.exclude)
	if err != nil {
		return err
	}
	s.notes, s.targets = d.notes, d.targets
	out := map[fleet.NodeID]bool{}
	for _, n := range excluded {
		out[n.InstanceId] = true
	}
	for _, n := range chosen {
		if !out[n.InstanceId] && fleet.HasLabels(n.Labels, s.labels) && !hasAny(n, s.without) {
			s.nodes = append(s.nodes, n)
		}
	}
	if s.named = true; len(s.nodes) > maxNamed {
		return usagef("%d hosts are named, %d can be", len(s.nodes), maxNamed).withHint(tooManyTargetsHint)
	}
	return nil
}

// labelsOfTarget takes a saved target that is the whole selection, and is made
// of labels only, as those labels: so it selects when the command is decided,
// also a host that has just got them.
func (s *selection) labelsOfTarget(c *cli.Context, api *client.Client) (bool, error) {
	if len(s.sets) != 1 || len(s.exclude) > 0 || len(s.without) > 0 {
		return false, nil
	}
	name, ok := strings.CutPrefix(strings.TrimSpace(s.sets[0]), "@")
	if _, err := fleet.ParseTargetName(name); !ok || err != nil {
		return false, nil
	}
	t, err := findTarget(c, api, name)
	if err != nil {
		return false, err
	}
	labels, ok := targetLabels(*t)
	if !ok || t.NodeSet != "" {
		return false, nil
	}
	s.labels, s.targets = append(s.labels, labels...), append(s.targets, *t)
	return true, nil
}

// targetLabels are the labels of a saved target.
func targetLabels(t fleet.TargetView) ([]fleet.LabelFilter, bool) {
	var targets []ssm.Target
	for _, s := range t.Targets {
		targets = append(targets, ssm.Target(s))
	}
	labels, _, ok := selectors(targets)
	return labels, ok
}

// hasAny reports whether a node has a label that one of the filters keeps.
func hasAny(n fleet.NodeView, filters []fleet.LabelFilter) bool {
	return slices.ContainsFunc(filters, func(f fleet.LabelFilter) bool { return fleet.HasLabels(n.Labels, []fleet.LabelFilter{f}) })
}

// nodesOf are the hosts that arguments name, as names, IDs or node sets, each once.
func nodesOf(c *cli.Context, api *client.Client, args []string) ([]fleet.NodeView, error) {
	if slices.ContainsFunc(args, func(a string) bool { return nodeset.IsExpression(a) || strings.Contains(a, "\n") }) {
		d, err := newDirectory(c, api)
		if err != nil {
			return nil, err
		}
		nodes, err := d.expand("NODE", args)
		slices.SortFunc(nodes, func(a, b fleet.NodeView) int { return naturalCompare(a.Name, b.Name) })
		return nodes, err
	}
	var nodes []fleet.NodeView
	for _, name := range args {
		n, err := oneNode(c, api, strings.TrimSpace(name), true)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(nodes, func(known fleet.NodeView) bool { return known.InstanceId == n.InstanceId }) {
			nodes = append(nodes, *n)
		}
	}
	return nodes, nil
}

// keep leaves the invocations of these nodes in the detail of a command.
func (d *commandDetail) keep(nodes []fleet.NodeView) {
	named := namesOf(nodes)
	d.CommandInvocations = slices.DeleteFunc(d.CommandInvocations, func(i ssm.CommandInvocation) bool {
		_, ok := named[fleet.NodeID(i.InstanceId)]
		return !ok
	})
}

// directory is the whole fleet by name, to expand node sets in.
type directory struct {
	all    []fleet.NodeView
	byWord map[string][]*fleet.NodeView // by ID, one each, and by name

	// target finds a saved target.
	target func(name string) (*fleet.TargetView, error)
	known  map[string][]string // IDs of the nodes of targets that were looked up
	notes  []string            // what a person should know about them

	targets []fleet.TargetView // those that were looked up
}

func newDirectory(c *cli.Context, api *client.Client) (*directory, error) {
	all, err := describeNodes(c, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return nil, err
	}
	d := &directory{all: all, target: func(name string) (*fleet.TargetView, error) { return findTarget(c, api, name) }}
	d.index()
	return d, nil
}

// index enters every node by its ID and its name. A name in the form of an ID
// is not entered: hosts choose their names when they join, and one that took
// another's ID would get what is meant for that.
func (d *directory) index() {
	d.byWord, d.known = map[string][]*fleet.NodeView{}, map[string][]string{}
	for i := range d.all {
		n := &d.all[i]
		d.byWord[string(n.InstanceId)] = append(d.byWord[string(n.InstanceId)], n)
		if _, err := fleet.ParseNodeID(n.Name); err != nil {
			d.byWord[n.Name] = append(d.byWord[n.Name], n)
		}
	}
}

// expand is the nodes of node sets. A name that no host has, or several have,
// is refused wherever it stands: who takes away a host that does not exist has
// mistyped one that does.
func (d *directory) expand(flag string, sets []string) ([]fleet.NodeView, error) {
	sets, err := hostSets(sets)
	if err != nil {
		return nil, err
	}
	var nodes []fleet.NodeView
	seen := map[fleet.NodeID]bool{}
	for _, text := range sets {
		ids, missing, err := d.ids(text, nil)
		switch {
		case err != nil:
			return nil, err
		case len(missing) > 0:
			return nil, d.unknown(missing)
		case len(ids) == 0:
			// It must not fall back to other selectors.
			return nil, fleet.Errorf(fleet.NotFound, "%s %s names no host", flag, text).WithHint("see which there are: fleet node ls")
		}
		for _, id := range ids {
			if n := d.byWord[id][0]; !seen[n.InstanceId] {
				seen[n.InstanceId] = true
				nodes = append(nodes, *n)
			}
		}
	}
	return nodes, nil
}

// members is the IDs of the nodes of a saved target. within are the targets in
// whose node sets it was met. A host of the set that the fleet does not have is
// noted only: a target outlives hosts.
func (d *directory) members(name string, within []string) ([]string, error) {
	if ids, ok := d.known[name]; ok {
		return slices.Clone(ids), nil
	}
	path := append(slices.Clone(within), name)
	if slices.Contains(within, name) {
		return nil, fleet.Errorf(fleet.Invalid, "the target %s means itself: @%s", name, strings.Join(path, " is made of @")).
			WithHint("replace one of them: fleet target put NAME SET")
	}
	t, err := d.target(name)
	if err != nil {
		return nil, err
	}
	d.targets = append(d.targets, *t)
	labels, ok := targetLabels(*t)
	if !ok && len(t.Targets) > 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the target %s has labels that this program does not understand", name).WithHint("a newer one may")
	}
	ids := nodeNames(d.all)
	if t.NodeSet != "" {
		var missing []string
		if ids, missing, err = d.ids(t.NodeSet, path); err != nil {
			return nil, err
		}
		if len(missing) > 0 {
			d.notes = append(d.notes, fmt.Sprintf("target %s names hosts that are not in the fleet: %s", name, foldNames(missing)))
		}
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return !fleet.HasLabels(d.byWord[id][0].Labels, labels) })
	d.known[name] = ids
	return slices.Clone(ids), nil
}

// ids is the IDs of the nodes of a node set, and the names in it, wherever they
// stand, that no node has.
func (d *directory) ids(text string, within []string) (ids, missing []string, err error) {
	var ambiguous error
	names, err := nodeset.Expand(text, maxNamed, nodeset.Fleet{
		Group: func(name string) ([]string, error) {
			if name == everyNode {
				return nodeNames(d.all), nil
			}
			return d.members(name, within)
		},
		Match: func(pattern string) (ids []string) {
			for _, n := range d.all {
				if ok, err := path.Match(strings.ToLower(pattern), strings.ToLower(n.Name)); ok && err == nil {
					ids = append(ids, string(n.InstanceId))
				}
			}
			return ids
		},
		Name: func(word string) string {
			switch found := d.named(word); len(found) {
			case 0:
				missing = append(missing, word)
				return word
			case 1:
				return string(found[0].InstanceId)
			default:
				if ambiguous == nil {
					ambiguous = sameName(found, word)
				}
				return word
			}
		},
	})
	switch {
	case err != nil:
		return nil, nil, err
	case ambiguous != nil:
		return nil, nil, ambiguous
	}
	slices.Sort(missing)
	missing = slices.Compact(missing)
	for _, id := range names {
		if !slices.Contains(missing, id) {
			ids = append(ids, id)
		}
	}
	return ids, missing, nil
}

func sameName(nodes []*fleet.NodeView, name string) error {
	views := make([]fleet.NodeView, len(nodes))
	for i, n := range nodes {
		views[i] = *n
	}
	_, err := theOne(views, name)
	return err
}

// unknown is the error for names that no host has, all at once.
func (d *directory) unknown(missing []string) error {
	const hint = "see which there are: fleet node ls"
	if len(missing) > 1 {
		return fleet.Errorf(fleet.NotFound, "there are no nodes %s", foldNames(missing)).WithHint(hint)
	}
	var known []string
	for _, n := range d.all {
		known = append(known, n.Name)
	}
	e := fleet.Errorf(fleet.NotFound, "there is no node %q", missing[0])
	if s := suggest(known, missing[0]); s != "" {
		return e.WithHint("did you mean %s? "+hint, s)
	}
	return e.WithHint(hint)
}

// fill writes the selection into the request.
func (s *selection) fill(req *ssm.SendCommandRequest) {
	if s.named {
		ids := nodeNames(s.nodes)
		slices.Sort(ids)
		if len(s.labels) == 0 && len(ids) <= entry.MaxInstanceIDs {
			req.InstanceIds = ids
			return
		}
		req.Targets = append(req.Targets, ssm.Target{Key: "InstanceIds", Values: ids})
	}
	if s.all && !s.named {
		req.Targets = []ssm.Target{{Key: "InstanceIds", Values: []string{everyNode}}}
	}
	for _, l := range s.labels {
		if len(l.Values) == 0 {
			req.Targets = append(req.Targets, ssm.Target{Key: "tag-key", Values: []string{l.Key}})
		} else {
			req.Targets = append(req.Targets, ssm.Target{Key: "tag:" + l.Key, Values: l.Values})
		}
	}
}

// confirmMany asks before a command goes to many hosts, where somebody can
// answer.
func (e *env) confirmMany(c *cli.Context, hosts int) error {
	if c.Bool("yes") || !e.inTTY || hosts < cmp.Or(e.askFrom, config.DefaultAskFrom) {
		return nil
	}
	return e.confirm(fmt.Sprintf("Run on %d hosts?", hosts))
}
