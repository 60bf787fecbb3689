package process

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// This file discovers where this process can create cgroups. group_linux.go manages each
// child's cgroup.
//
// cgroup v2 has one hierarchy, while v1 mounts one for each set of controllers, and a host can have
// both. A child gets a group of the same name in each. Their parent directory, the "base", is:
//
//   - MOUNT/fleet if that can be created. Groups there survive a restart of the agent's service.
//   - Otherwise the service's own group, if systemd has delegated it (Delegate=yes), which permits
//     the service to create groups below it. Those are killed when the service stops.

const (
	// groupRoot is the preferred parent of all cgroups, directly below the hierarchy's root.
	groupRoot = "fleet"

	// agentLeaf is this process's cgroup inside a delegated subtree. cgroup v2 allows no processes
	// in a group that enables controllers for its children.
	agentLeaf = "agent"

	maxSweep    = 64      // stale groups to retry removing per new group
	maxStale    = 10_000  // stale groups to track
	maxFile     = 1 << 20 // bytes read from one cgroup file
	maxSubtree  = 4096    // descendant groups to walk
	makeRetries = 10      // another agent's sweep can remove a new group
)

// controllers lists the controllers in use, with their display names. The freezer is built
// into cgroup v2.
var controllers = []struct{ name, label string }{
	{"pids", "processes"},
	{"memory", "memory"},
	{"cpu", "CPU"},
}

// hierarchy is a cgroup hierarchy in which fleet creates groups.
type hierarchy struct {
	v2          bool
	base        string   // parent directory of fleet's groups
	controllers []string // controllers available to groups in base
	slice       string   // the directory in which systemd creates scopes; "" if none
}

func (h *hierarchy) has(controller string) bool { return slices.Contains(h.controllers, controller) }

// Cgroups creates cgroups in this host's usable hierarchies. If it is nil or has no
// hierarchies, it creates none.
type Cgroups struct {
	files       files
	hierarchies []*hierarchy
	scope       *scope   // nil unless this process is the systemd service
	problems    []string // reasons that hierarchies or controllers are unavailable
	inService   bool     // children stay in the service's cgroup and are killed with it

	mu    sync.Mutex     // guards the fields below
	users map[string]int // running children, by group name
	stale []string       // groups that were not empty when their last child ended
}

// OpenCgroups finds where cgroups can be created. It prefers a directory at the root, where
// they outlive this process, and falls back to the subtree delegated by the service manager.
// In a delegated v2 subtree it moves this process into a leaf. It also removes empty stale
// groups.
func OpenCgroups() *Cgroups {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return &Cgroups{problems: []string{err.Error()}}
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return &Cgroups{problems: []string{err.Error()}}
	}
	return openCgroups(osFiles{}, own, mounts)
}

func openCgroups(f files, own, mounts []byte) *Cgroups {
	c := &Cgroups{files: f, users: map[string]int{}}
	ownGroups := parseOwnGroups(own)
	all := parseMounts(mounts)
	delegated := delegatedGroup(f, all, ownGroups)

	for _, m := range all {
		if m.wanted() {
			ownDir := m.dirOf(ownGroups[m.key()])
			c.addHierarchy(m, ownDir, delegated)
		}
	}
	if len(all) == 0 {
		c.problems = append(c.problems, "no control groups are mounted")
	}

	c.sweepAll()
	return c
}

// addHierarchy prepares a mounted hierarchy and adds it to c, or records why it is unusable. ownDir
// is the directory of this process's group in it, and delegated is the result of delegatedGroup.
func (c *Cgroups) addHierarchy(m mount, ownDir, delegated string) {
	delegatedDir := path.Join(m.point, delegated)
	inDelegated := ownDir == delegatedDir || ownDir == path.Join(delegatedDir, agentLeaf)
	canFallBack := delegated != "" && inDelegated

	h, err := c.prepare(m, path.Join(m.point, groupRoot))
	if err != nil && canFallBack {
		// The root is not usable, so use the subtree that was delegated to this process.
		c.inService = true
		h, err = c.prepare(m, delegatedDir)
	}
	if err != nil {
		if m.isTrackedBySystemd() { // systemd will count the children as part of the service
			c.inService = true
		}
		c.problems = append(c.problems, err.Error())
		return
	}

	// If this process is the systemd service, its children get a scope: a separate systemd unit, which
	// keeps running when the service stops. See scope_linux.go.
	if slice := sliceOf(ownDir); slice != "" && m.isTrackedBySystemd() && c.files.managed() {
		h.slice = slice
		c.scope = &scope{start: c.startScope}
	}
	c.hierarchies = append(c.hierarchies, h)
}

// delegatedGroup returns the group that the service manager delegated to this process, relative
// to the mount point, or "". ownGroups has this process's group in each hierarchy.
func delegatedGroup(f files, mounts []mount, ownGroups map[string]string) string {
	for _, m := range mounts {
		// The delegation attribute is set only in the hierarchy that systemd uses for tracking.
		if !m.isTrackedBySystemd() {
			continue
		}
		dir := m.dirOf(ownGroups[m.key()])
		if path.Base(dir) == agentLeaf && f.delegated(path.Dir(dir)) {
			dir = path.Dir(dir) // moved there by the service manager or an earlier run of the agent
		}
		if dir != m.point && f.delegated(dir) {
			return strings.TrimPrefix(dir, m.point)
		}
	}
	return ""
}

// prepare creates the directory base in m, and returns a hierarchy that is ready for groups below it.
func (c *Cgroups) prepare(m mount, base string) (*hierarchy, error) {
	h := &hierarchy{v2: m.v2, base: base, controllers: m.controllers}
	if err := c.files.mkdir(h.base); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if h.v2 {
		h.controllers = c.enableControllers(h, m)
	}

	// Create a probe group to test that the kernel permits it.
	probe := path.Join(h.base, "probe-"+strconv.Itoa(os.Getpid()))
	if err := c.files.mkdir(probe); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if err := c.files.rmdir(probe); err != nil && !errors.Is(err, fs.ErrNotExist) { // a concurrent probe may have removed it
		return nil, err
	}
	return h, nil
}

// enableControllers enables controllers for the groups below a v2 base, and returns the enabled ones.
// It records failures in c.problems. Unless the base is groupRoot in m, it first moves the base's
// own processes to agentLeaf.
func (c *Cgroups) enableControllers(h *hierarchy, m mount) (have []string) {
	isDelegated := h.base != path.Join(m.point, groupRoot)
	switch {
	case isDelegated:
		// A group that has processes cannot enable controllers.
		if err := c.moveToLeaf(h.base); err != nil {
			c.problems = append(c.problems, err.Error())
			return nil
		}
	case !c.files.managed():
		// The base has only the controllers that the root enables. Where systemd runs, it has already
		// enabled them for a service with Delegate=yes.
		if err := c.enable(m.point); err != nil {
			c.problems = append(c.problems, err.Error())
		}
	}

	// Some controllers may be enabled despite an error, so read back which ones are.
	if err := c.enable(h.base); err != nil {
		c.problems = append(c.problems, err.Error())
	}
	on, err := c.files.read(path.Join(h.base, "cgroup.subtree_control"))
	if err != nil {
		c.problems = append(c.problems, err.Error())
	}
	return strings.Fields(string(on))
}

// moveToLeaf moves the processes of a delegated group (this one and its parents) into a leaf.
func (c *Cgroups) moveToLeaf(base string) error {
	leaf := path.Join(base, agentLeaf)
	if err := c.files.mkdir(leaf); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	for range 3 { // retry, because a process may fork before it is moved
		pids := c.procs(base)
		if len(pids) == 0 {
			return nil
		}
		for _, pid := range pids {
			err := c.files.write(path.Join(leaf, "cgroup.procs"), strconv.Itoa(pid))
			if err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}

// enable enables a group's controllers for its children, one at a time so that one failure
// does not block the others.
func (c *Cgroups) enable(dir string) error {
	has, err := c.files.read(path.Join(dir, "cgroup.controllers"))
	if err != nil {
		return err
	}
	on, err := c.files.read(path.Join(dir, "cgroup.subtree_control"))
	if err != nil {
		return err
	}

	available := strings.Fields(string(has))
	enabled := strings.Fields(string(on))
	for _, want := range controllers {
		if slices.Contains(available, want.name) && !slices.Contains(enabled, want.name) {
			err = errors.Join(err, c.files.write(path.Join(dir, "cgroup.subtree_control"), "+"+want.name))
		}
	}
	return err
}

// procs returns the PIDs in a group, excluding subgroups.
func (c *Cgroups) procs(dir string) (pids []int) {
	b, err := c.files.read(path.Join(dir, "cgroup.procs"))
	if err != nil {
		return nil // removed
	}
	for _, f := range strings.Fields(string(b)) {
		if pid, err := strconv.Atoi(f); err == nil && pid > 1 { // 0 is a process outside this PID namespace
			pids = append(pids, pid)
		}
	}
	return pids
}

// String describes how child processes are contained: "cgroup v2 (limits: processes, memory,
// CPU)", or "process group only: " and the reason.
func (c *Cgroups) String() string {
	if !c.hasHierarchies() {
		why := "not asked for"
		if c != nil && len(c.problems) > 0 {
			why = strings.Join(c.problems, "; ")
		}
		return "process group only: " + why
	}

	var has, lacks []string
	for _, k := range controllers {
		if c.hasController(k.name) {
			has = append(has, k.label)
		} else {
			lacks = append(lacks, k.label)
		}
	}

	text := c.versionName()
	if len(has) == 0 {
		text += " (no limits)"
	} else {
		text += " (limits: " + strings.Join(has, ", ") + ")"
	}
	if len(lacks) > 0 {
		text += ", no limit of " + strings.Join(lacks, " and ")
		if len(c.problems) > 0 {
			text += ": " + strings.Join(c.problems, "; ")
		}
	}
	return text + c.scope.problem()
}

// versionName names the cgroup versions in use. Only one hierarchy can be v2.
func (c *Cgroups) versionName() string {
	hasV2 := slices.ContainsFunc(c.hierarchies, func(h *hierarchy) bool { return h.v2 })
	switch {
	case !hasV2:
		return "cgroup v1"
	case len(c.hierarchies) == 1:
		return "cgroup v2"
	}
	return "cgroup v1 and v2"
}

// Outlive reports whether processes in the groups can outlive this process. They cannot if it is a
// container's init, whose exit kills all other processes.
func (c *Cgroups) Outlive() bool { return c.hasHierarchies() && !c.inService && os.Getpid() != 1 }

func (c *Cgroups) hasHierarchies() bool { return c != nil && len(c.hierarchies) > 0 }

// hasController reports whether any hierarchy provides the controller.
func (c *Cgroups) hasController(controller string) bool {
	return slices.ContainsFunc(c.hierarchies, func(h *hierarchy) bool { return h.has(controller) })
}

// TotalMemory returns the host's memory in bytes, or 0 if it is unknown.
func TotalMemory() uint64 {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0
	}
	return uint64(info.Totalram) * uint64(info.Unit) //nolint:unconvert // 32 bits on other processors
}
