package targets

// A node set is an expression for hosts, such as "web[01-20],db*,@canaries". It can contain names,
// IDs, ranges, glob patterns and saved targets. A saved target is a named node set or label filter
// that is stored in the fleet, and can include other saved targets. Package nodeset parses the
// expression, and a Directory looks up its parts.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// Directory indexes the fleet's hosts by name and ID, for expanding node sets.
type Directory struct {
	all        []fleet.NodeView
	byNameOrID map[string][]*fleet.NodeView // by ID (unique) and by name (not unique)

	byLower map[string][]*fleet.NodeView // by name in lower case; built when first needed
	limit   int                          // maximum hosts in a node set; used if above maxNamed

	// target finds a saved target.
	target      func(name string) (*fleet.TargetView, error)
	memberCache map[string][]string // node IDs by saved target
	notes       []string            // warnings about the saved targets

	targets []fleet.TargetView // saved targets that were looked up

	// The caller's roles can hide hosts. Naming a hidden host then fails in the client,
	// where no voter sees the attempt. reportDenial asks for those names, so that one records it.
	reportDenial func(names []string)

	access    *Access // nil if roles do not limit the caller
	operation string  // the operation to name in denials

	// explicit has the hosts that the user named directly. If the caller's roles deny one of those,
	// Selection.Restrict fails, while it only skips the other denied hosts.
	explicit map[fleet.NodeID]bool
}

// NewDirectory lists the hosts that the caller can read.
func NewDirectory(ctx context.Context, api *client.Client) (*Directory, error) {
	access, err := AccessOf(ctx, api)
	if err != nil {
		return nil, err
	}
	return newDirectory(ctx, api, access, policy.ReadHosts)
}

func newDirectory(ctx context.Context, api *client.Client, access *Access, operation string) (*Directory, error) {
	all, err := Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return nil, err
	}

	d := &Directory{
		all:       all,
		target:    func(name string) (*fleet.TargetView, error) { return findGroup(ctx, api, name) },
		access:    access,
		operation: operation,
	}
	d.reportDenial = func(names []string) {
		req := fleet.DescribeNodesRequest{Nodes: names[:min(len(names), entry.MaxLineHosts)], Brief: true}
		_, _ = Describe(ctx, api, req) // Directory.errUnknownHosts returns a more helpful error
	}
	d.index()
	return d, nil
}

// index indexes every node by ID and name. Names that look like IDs are skipped: hosts choose
// their own names, and one named after another host's ID would receive that host's commands.
func (d *Directory) index() {
	d.byNameOrID = make(map[string][]*fleet.NodeView, 2*len(d.all))
	d.memberCache = map[string][]string{}
	d.explicit = map[fleet.NodeID]bool{}

	for i := range d.all {
		n := &d.all[i]
		d.byNameOrID[string(n.InstanceId)] = append(d.byNameOrID[string(n.InstanceId)], n)
		if !isID(n.Name) {
			d.byNameOrID[n.Name] = append(d.byNameOrID[n.Name], n)
		}
	}
}

func isID(name string) bool {
	if !strings.HasPrefix(name, "mi-") {
		return false // fast path: ParseNodeID would format an error for every host name
	}
	_, err := fleet.ParseNodeID(name)
	return err == nil
}

// nodesNamed returns the nodes with the given name or ID. An exact match takes precedence over a
// case-insensitive one.
func (d *Directory) nodesNamed(word string) []*fleet.NodeView {
	if found := d.byNameOrID[word]; len(found) > 0 {
		return found
	}

	if d.byLower == nil {
		d.byLower = make(map[string][]*fleet.NodeView, len(d.all))
		for i := range d.all {
			name := strings.ToLower(d.all[i].Name)
			if !isID(name) { // see index
				d.byLower[name] = append(d.byLower[name], &d.all[i])
			}
		}
	}
	return d.byLower[strings.ToLower(word)]
}

// Node returns the node with an ID, or nil if it is not in the fleet.
func (d *Directory) Node(id string) *fleet.NodeView {
	if found := d.byNameOrID[id]; len(found) == 1 {
		return found[0]
	}
	return nil
}

// Expand returns the nodes of node sets on which the caller's roles allow all requests
// (see Restrict), sorted by name. Errors name the option.
func Expand(ctx context.Context, api *client.Client, option string, sets []string, requests ...policy.Request) (*Selection, error) {
	d, err := NewDirectory(ctx, api)
	if err != nil {
		return nil, err
	}
	if len(requests) > 0 {
		d.operation = requests[0].Operation
		if err := d.access.require(ctx, api, requests[0], nil, client.AttemptedHosts{Sets: sets}); err != nil {
			return nil, err
		}
	}

	// s shares the map d.explicit, which Expand fills.
	s := &Selection{named: true, access: d.access, explicit: d.explicit, anyHost: isEveryHost(sets)}
	if s.Nodes, err = d.Expand(option, sets); err != nil {
		return nil, err
	}
	slices.SortFunc(s.Nodes, ByName)

	for _, r := range requests {
		if err := s.Restrict(ctx, api, r); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// CheckSet validates the syntax of a node set without contacting the fleet.
func CheckSet(set string) error {
	if strings.TrimSpace(set) == "" {
		return operator.Usagef("the node set is empty")
	}
	_, err := nodeset.Expand(set, maxNamed, nodeset.Fleet{
		Group: checkGroupName,
		Match: func(string) []string { return nil },
	})
	return err
}

// checkGroupName is a lookup for @name that only validates the name, and returns no members.
func checkGroupName(name string) ([]string, error) {
	if name == everyNode {
		return nil, nil
	}
	if isOnlyInventoryGroup(name) {
		return nil, nil
	}
	_, err := fleet.ParseTargetName(name)
	return nil, err
}
