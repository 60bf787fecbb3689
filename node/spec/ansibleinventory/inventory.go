package ansibleinventory

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Groups that every inventory has.
const (
	groupAll       = "all"
	groupUngrouped = "ungrouped"
)

// maxEntries limits how many hosts a file lists, counting a host each time that it appears.
const maxEntries = 100_000

// priorityVar orders groups of equal depth. It counts only in the inventory file itself.
const (
	priorityVar     = "ansible_group_priority"
	defaultPriority = 1
)

// variables holds ansible_* variables by name.
type variables map[string]string

// set stores a variable, unless it only concerns playbooks.
func (v variables) set(name, value string) {
	if strings.HasPrefix(name, "ansible_") {
		v[name] = value
	}
}

// inventory is what both formats describe: hosts in groups, and groups in other groups.
type inventory struct {
	groups  map[string]*group
	hosts   map[string]*host
	order   []string // host names, by first appearance
	entries int
}

type group struct {
	name     string
	parents  []*group
	vars     variables // from the inventory file
	fileVars variables // from group_vars

	// Set by rank.
	ranking  bool // rank is visiting the group's ancestors
	depth    int  // the longest chain of parents up to "all"
	priority int
}

type host struct {
	groups   []*group
	vars     variables // from the inventory file
	fileVars variables // from host_vars
}

func newInventory() *inventory {
	inv := &inventory{groups: map[string]*group{}, hosts: map[string]*host{}}
	inv.ensureGroup(groupAll)
	inv.ensureGroup(groupUngrouped)
	return inv
}

// ensureGroup returns a group, which it creates if necessary.
func (inv *inventory) ensureGroup(name string) *group {
	if inv.groups[name] == nil {
		inv.groups[name] = &group{name: name, vars: variables{}, priority: defaultPriority}
	}
	return inv.groups[name]
}

func (g *group) isImplicit() bool { return g.name == groupAll || g.name == groupUngrouped }

// addHosts adds the hosts of a pattern such as web[1:3]:2222 to a group.
func (inv *inventory) addHosts(g *group, pattern string, vars variables) error {
	pattern, port := splitPort(pattern)
	names, err := expandRanges(pattern, maxEntries-inv.entries)
	if err != nil {
		return err
	}
	inv.entries += len(names)

	for _, name := range names {
		h := inv.hosts[name]
		if h == nil {
			h = &host{vars: variables{}}
			inv.hosts[name] = h
			inv.order = append(inv.order, name)

			// As in Ansible, a port counts only where the host first appears.
			if port != "" {
				h.vars["ansible_port"] = port
			}
		}
		h.groups = append(h.groups, g)
		maps.Copy(h.vars, vars)
	}
	return nil
}

// resolve gives each host the groups and variables that it inherits.
func (inv *inventory) resolve() ([]Host, error) {
	if len(inv.order) == 0 {
		return nil, errors.New("it lists no hosts")
	}
	for _, name := range slices.Sorted(maps.Keys(inv.groups)) {
		if err := inv.groups[name].rank(); err != nil {
			return nil, err
		}
	}

	var hosts []Host
	for _, name := range inv.order {
		hosts = append(hosts, inv.resolveHost(name))
	}
	return hosts, nil
}

// rank sets the depth and priority of a group and its ancestors.
func (g *group) rank() error {
	switch {
	case g.ranking, g.name == groupAll && len(g.parents) > 0:
		return fmt.Errorf("group %q contains itself", g.name)
	case g.depth > 0, g.name == groupAll:
		return nil
	}

	g.ranking = true
	g.depth = 1 // every group is a child of "all"
	for _, parent := range g.parents {
		if err := parent.rank(); err != nil {
			return err
		}
		g.depth = max(g.depth, parent.depth+1)
	}
	g.ranking = false

	if text, ok := g.vars[priorityVar]; ok {
		priority, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%s of group %q is not a number", priorityVar, g.name)
		}
		g.priority = priority
		delete(g.vars, priorityVar)
	}
	return nil
}

// resolveHost applies Ansible's precedence. From weakest to strongest, it is: groups in the
// inventory file, group_vars, the host in the inventory file, and host_vars.
func (inv *inventory) resolveHost(name string) Host {
	h := inv.hosts[name]
	resolved := Host{Name: name, Vars: map[string]string{}}

	groups := slices.DeleteFunc(withAncestors(h.groups), (*group).isImplicit)
	for _, g := range groups {
		resolved.Groups = append(resolved.Groups, g.name)
	}
	slices.Sort(resolved.Groups)

	if len(groups) == 0 {
		groups = append(groups, inv.groups[groupUngrouped])
	}
	groups = append(groups, inv.groups[groupAll])
	slices.SortFunc(groups, weakestFirst)

	for _, g := range groups {
		maps.Copy(resolved.Vars, g.vars)
	}
	for _, g := range groups {
		maps.Copy(resolved.Vars, g.fileVars)
	}
	maps.Copy(resolved.Vars, h.vars)
	maps.Copy(resolved.Vars, h.fileVars)
	return resolved
}

// withAncestors returns the groups and all their ancestors, each once.
func withAncestors(groups []*group) []*group {
	seen := map[*group]bool{}
	queue := slices.Clone(groups)
	for len(queue) > 0 {
		g := queue[0]
		queue = queue[1:]
		if !seen[g] {
			seen[g] = true
			queue = append(queue, g.parents...)
		}
	}
	return slices.Collect(maps.Keys(seen))
}

// weakestFirst orders groups so that the variables of a later one override those of an earlier one.
func weakestFirst(a, b *group) int {
	return cmp.Or(
		cmp.Compare(a.depth, b.depth),
		cmp.Compare(a.priority, b.priority),
		cmp.Compare(a.name, b.name),
	)
}
