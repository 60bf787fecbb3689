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

// priorityVar orders groups of equal depth. It counts only in the inventory file itself.
const (
	priorityVar     = "ansible_group_priority"
	defaultPriority = 1
)

// variables holds ansible_* variables by name.
type variables map[string]string

// set stores a variable, unless it only concerns playbooks.
func (v variables) set(name, value string) {
	if !strings.HasPrefix(name, "ansible_") || len(name) > maxNameLength {
		return
	}

	// Host.Var rejects a longer value, so one more byte is enough. The copies let the file's text be freed.
	kept := value[:min(len(value), maxValueLength+1)]
	v[strings.Clone(name)] = strings.Clone(kept)
}

// inventory is what both formats describe: hosts in groups, and groups in other groups.
type inventory struct {
	groups   map[string]*group
	hosts    map[string]*host
	order    []string // host names, by first appearance
	entries  int
	searches int // calls of groupsOf
}

type group struct {
	name     string
	parents  []*group
	vars     variables // from the inventory file
	fileVars variables // from group_vars
	foundBy  int       // the last of inventory.searches that reached the group

	// Set by rank.
	ranking  bool // rank is visiting the group's ancestors
	depth    int  // the longest chain of parents up to "all"
	priority int
}

type host struct {
	groups   []*group
	vars     []variables // from each of its entries in the inventory file; the hosts of a range share them
	fileVars variables   // from host_vars
}

func newInventory() *inventory {
	groups := map[string]*group{groupAll: newGroup(groupAll), groupUngrouped: newGroup(groupUngrouped)}
	return &inventory{groups: groups, hosts: map[string]*host{}}
}

func newGroup(name string) *group {
	return &group{name: name, vars: variables{}, priority: defaultPriority}
}

// ensureGroup returns a group, which it creates if necessary.
func (inv *inventory) ensureGroup(name string) (*group, error) {
	switch {
	case inv.groups[name] != nil:
		return inv.groups[name], nil
	case len(name) > maxNameLength:
		return nil, fmt.Errorf("the name of a group is longer than %d bytes", maxNameLength)
	case len(inv.groups) >= maxGroups:
		return nil, fmt.Errorf("more than %d groups", maxGroups)
	}

	inv.groups[name] = newGroup(name)
	return inv.groups[name], nil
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
			h = &host{}
			inv.hosts[name] = h
			inv.order = append(inv.order, name)

			// As in Ansible, a port counts only where the host first appears.
			if port != "" {
				h.vars = append(h.vars, variables{"ansible_port": port})
			}
		}
		h.groups = append(h.groups, g)
		h.vars = append(h.vars, vars)
	}
	return nil
}

// resolve gives each host the groups and variables that it inherits.
func (inv *inventory) resolve() ([]Host, error) {
	if len(inv.order) == 0 {
		return nil, errors.New("it lists no hosts")
	}
	for _, name := range slices.Sorted(maps.Keys(inv.groups)) {
		if err := inv.groups[name].rank(0); err != nil {
			return nil, err
		}
	}
	if err := inv.checkInheritance(); err != nil {
		return nil, err
	}

	var hosts []Host
	for _, name := range inv.order {
		hosts = append(hosts, inv.resolveHost(name))
	}
	return hosts, nil
}

// rank sets the depth and priority of a group and its ancestors. below is the number of groups
// between it and the first call.
func (g *group) rank(below int) error {
	switch {
	case g.ranking, g.name == groupAll && len(g.parents) > 0:
		return fmt.Errorf("group %q contains itself", g.name)
	case g.depth > 0, g.name == groupAll:
		return nil
	case below >= maxDepth:
		return errTooDeep
	}

	g.ranking = true
	g.depth = 1 // every group is a child of "all"
	for _, parent := range g.parents {
		if err := parent.rank(below + 1); err != nil {
			return err
		}
		g.depth = max(g.depth, parent.depth+1)
	}
	g.ranking = false
	if g.depth > maxDepth {
		return errTooDeep
	}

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

	groups, _ := inv.groupsOf(h)
	for _, g := range groups {
		if !g.isImplicit() {
			resolved.Groups = append(resolved.Groups, g.name)
		}
	}
	slices.Sort(resolved.Groups)

	slices.SortFunc(groups, weakestFirst)

	for _, g := range groups {
		maps.Copy(resolved.Vars, g.vars)
	}
	for _, g := range groups {
		maps.Copy(resolved.Vars, g.fileVars)
	}
	for _, vars := range h.vars {
		maps.Copy(resolved.Vars, vars)
	}
	maps.Copy(resolved.Vars, h.fileVars)
	return resolved
}

// groupsOf returns the groups whose variables a host inherits, each once. visits also counts the
// groups that it has reached again on another path.
func (inv *inventory) groupsOf(h *host) (groups []*group, visits int) {
	inv.searches++
	queue := slices.Clone(h.groups)
	for ; visits < len(queue); visits++ {
		g := queue[visits]
		if g.foundBy == inv.searches {
			continue
		}
		g.foundBy = inv.searches
		queue = append(queue, g.parents...)
		if !g.isImplicit() {
			groups = append(groups, g)
		}
	}

	if len(groups) == 0 {
		groups = append(groups, inv.groups[groupUngrouped])
	}
	return append(groups, inv.groups[groupAll]), visits
}

// weakestFirst orders groups so that the variables of a later one override those of an earlier one.
func weakestFirst(a, b *group) int {
	return cmp.Or(
		cmp.Compare(a.depth, b.depth),
		cmp.Compare(a.priority, b.priority),
		cmp.Compare(a.name, b.name),
	)
}
