package process

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"fleet/node/system/sysfile"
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

	groupPrefix = "run-"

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

// files abstracts the cgroup file system for tests.
type files interface {
	read(name string) ([]byte, error)
	write(name, text string) error
	mkdir(name string) error
	rmdir(name string) error
	list(name string) ([]string, error) // returns the subdirectories
	delegated(name string) bool         // the service manager delegated this group
	managed() bool                      // systemd manages all groups that are not delegated

	// lock takes a shared or exclusive lock on a directory without blocking. The lock is released
	// when this process exits.
	lock(name string, exclusive bool) (release func(), err error)
}

// osFiles is the real cgroup file system.
type osFiles struct{}

func (osFiles) read(name string) ([]byte, error) { return readKernelFile(name) }

func (osFiles) write(name, text string) error { return writeKernelFile(name, text) }

// mkdir creates a group with mode 0711. Programs must be able to read their limits, but a user
// who could open the directory could lock it and block its use and removal.
func (osFiles) mkdir(name string) error { return os.Mkdir(name, 0o711) }

func (osFiles) rmdir(name string) error { return unix.Rmdir(name) }

func (osFiles) list(name string) ([]string, error) {
	entries, err := os.ReadDir(name)
	var dirs []string
	for _, e := range entries {
		if e.IsDir() {
			dirs = append(dirs, e.Name())
		}
	}
	return dirs, err
}

// delegated checks for the extended attribute that systemd sets for Delegate=yes.
func (osFiles) delegated(name string) bool {
	for _, attr := range []string{"trusted.delegate", "user.delegate"} {
		var b [8]byte
		if n, err := unix.Getxattr(name, attr, b[:]); err == nil && string(b[:n]) == "1" {
			return true
		}
	}
	return false
}

func (osFiles) managed() bool {
	_, err := os.Stat("/run/systemd/system") // as sd_booted(3)
	return err == nil
}

func (osFiles) lock(name string, exclusive bool) (func(), error) {
	fd, err := openKernelFile(name, unix.O_RDONLY)
	if err != nil {
		return nil, err
	}

	how := unix.LOCK_SH
	if exclusive {
		how = unix.LOCK_EX
	}
	if err := unix.Flock(fd, how|unix.LOCK_NB); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return func() {
		// Unlock explicitly, because a child between fork and exec shares the descriptor and would
		// keep the lock. If this fails, the lock is released once all copies are closed.
		_ = unix.Flock(fd, unix.LOCK_UN)
		_ = unix.Close(fd) // opened only for locking
	}, nil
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
	ours := parseOwnGroups(own)
	all := parseMounts(mounts)
	delegated := delegatedGroup(f, all, ours)

	for _, m := range all {
		if m.wanted() {
			ownDir := m.dirOf(ours[m.key()])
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

	// If this process is the systemd service, its children get a scope; see scope_linux.go.
	if slice := sliceOf(ownDir); slice != "" && m.isTrackedBySystemd() && c.files.managed() {
		h.slice = slice
		c.scope = &scope{start: c.startScope}
	}
	c.hierarchies = append(c.hierarchies, h)
}

// delegatedGroup returns the group that the service manager delegated to this process, relative
// to the mount point, or "". ours is the result of parseOwnGroups.
func delegatedGroup(f files, mounts []mount, ours map[string]string) string {
	for _, m := range mounts {
		// The delegation attribute is set only in the hierarchy that systemd uses for tracking.
		if !m.isTrackedBySystemd() {
			continue
		}
		dir := m.dirOf(ours[m.key()])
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

	version := "cgroup v1"
	if slices.ContainsFunc(c.hierarchies, func(h *hierarchy) bool { return h.v2 }) {
		version = "cgroup v2"
		if len(c.hierarchies) > 1 {
			version = "cgroup v1 and v2"
		}
	}

	var has, lacks []string
	for _, k := range controllers {
		if c.hasController(k.name) {
			has = append(has, k.label)
		} else {
			lacks = append(lacks, k.label)
		}
	}

	s := version + " (limits: " + strings.Join(has, ", ") + ")"
	if len(has) == 0 {
		s = version + " (no limits)"
	}
	if len(lacks) > 0 {
		s += ", no limit of " + strings.Join(lacks, " and ")
		if len(c.problems) > 0 {
			s += ": " + strings.Join(c.problems, "; ")
		}
	}
	return s + c.scope.problem()
}

// Outlive reports whether processes in the groups can outlive this process. They cannot if it is a
// container's init, whose exit kills all other processes.
func (c *Cgroups) Outlive() bool { return c.hasHierarchies() && !c.inService && os.Getpid() != 1 }

func (c *Cgroups) hasHierarchies() bool { return c != nil && len(c.hierarchies) > 0 }

// hasController reports whether any hierarchy provides the controller.
func (c *Cgroups) hasController(controller string) bool {
	return slices.ContainsFunc(c.hierarchies, func(h *hierarchy) bool { return h.has(controller) })
}

// sweepAll removes empty groups left by earlier runs, and tracks the others for later sweeps.
func (c *Cgroups) sweepAll() {
	found := map[string]bool{}
	for _, h := range c.hierarchies {
		names, err := c.files.list(h.base)
		if err != nil {
			continue // best effort
		}
		for _, name := range names {
			if len(found) < maxStale && isFleetGroupName(name) {
				found[name] = true
			}
		}
	}

	for name := range found {
		if !c.remove(name) {
			c.stale = append(c.stale, name)
		}
	}
}

// sweepLocked tries again to remove some of the groups that were not empty.
func (c *Cgroups) sweepLocked() {
	for range min(maxSweep, len(c.stale)) {
		name := c.stale[0]
		c.stale = c.stale[1:]
		if c.users[name] == 0 && !c.remove(name) {
			c.stale = append(c.stale, name)
		}
	}
}

// remove removes the named group and its subgroups from every hierarchy. It returns false if
// the group still has processes, or is locked by an agent whose child is starting or has just
// exited.
func (c *Cgroups) remove(name string) bool {
	gone := true
	for _, h := range c.hierarchies {
		if !c.removeTree(path.Join(h.base, name)) {
			gone = false
		}
	}
	return gone
}

// removeTree removes a group's directory and those below it, and reports whether they are gone.
func (c *Cgroups) removeTree(top string) bool {
	const exclusive = true // fails while an agent that uses the group holds a shared lock
	release, err := c.files.lock(top, exclusive)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer release()

	if c.files.rmdir(top) == nil { // usually it has no subgroups
		return true
	}

	gone := true
	dirs := c.subtree(top)
	slices.Reverse(dirs) // the deepest first
	for _, dir := range dirs {
		if err := c.files.rmdir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			gone = false
		}
	}
	return gone
}

// subtree lists a group and those below it, parents first.
func (c *Cgroups) subtree(dir string) []string {
	all := []string{dir}
	for i := 0; i < len(all) && len(all) < maxSubtree; i++ {
		names, err := c.files.list(all[i])
		if err != nil {
			continue // removed
		}
		for _, name := range names {
			all = append(all, path.Join(all[i], name))
		}
	}
	return all
}

// groupName returns the cgroup name for a mark. It is a hash, so that untrusted text never
// becomes a path.
func groupName(mark string) string {
	sum := sha256.Sum256([]byte(mark))
	return groupPrefix + hex.EncodeToString(sum[:16])
}

// isFleetGroupName reports whether name has the form that groupName returns.
func isFleetGroupName(name string) bool {
	rest, ok := strings.CutPrefix(name, groupPrefix)
	_, err := hex.DecodeString(rest)
	return ok && len(rest) == 32 && err == nil
}

// mount is a mounted hierarchy of control groups.
type mount struct {
	v2          bool
	root        string   // the group that is mounted
	point       string   // mount point
	controllers []string // v1 only; "name=…" for a named hierarchy
}

// key returns the hierarchy's name in /proc/self/cgroup.
func (m mount) key() string {
	if m.v2 {
		return ""
	}
	return m.controllers[0]
}

// dirOf returns a group's directory, or the mount point if the group is outside the mount.
func (m mount) dirOf(group string) string {
	rest, ok := strings.CutPrefix(group, strings.TrimSuffix(m.root, "/"))
	wholeElements := rest == "" || rest[0] == '/' // /ab is not inside /a
	if !ok || !wholeElements {
		return m.point
	}
	if slices.Contains(strings.Split(rest, "/"), "..") { // outside our namespace
		return m.point
	}
	return path.Join(m.point, rest)
}

// isTrackedBySystemd reports whether systemd uses this hierarchy to track a service's processes.
func (m mount) isTrackedBySystemd() bool {
	return m.v2 || slices.Contains(m.controllers, "name=systemd")
}

// wanted reports whether fleet needs a group in this hierarchy.
func (m mount) wanted() bool {
	return m.isTrackedBySystemd() || slices.ContainsFunc(m.controllers, func(s string) bool {
		return s == "pids" || s == "memory" || s == "cpu" || s == "freezer"
	})
}

// parseOwnGroups parses /proc/self/cgroup into a map from controller to group. The key "" is
// cgroup v2.
func parseOwnGroups(b []byte) map[string]string {
	own := map[string]string{}
	for s := bufio.NewScanner(bytes.NewReader(b)); s.Scan(); {
		parts := strings.SplitN(s.Text(), ":", 3) // ID:CONTROLLERS:GROUP
		if len(parts) != 3 || !path.IsAbs(parts[2]) {
			continue
		}
		for _, k := range strings.Split(parts[1], ",") {
			own[k] = parts[2]
		}
	}
	return own
}

// mountFlags are the v1 mount options that are not controllers.
var mountFlags = []string{"rw", "ro", "none", "noprefix", "clone_children", "xattr", "cpuset_v2_mode", "favordynmods", "seclabel"}

// parseMounts returns the cgroup hierarchies in /proc/self/mountinfo, using the first mount of each.
func parseMounts(b []byte) (all []mount) {
	seen := map[string]bool{}
	for line := range strings.Lines(string(b)) {
		info, ok := sysfile.ParseMount(line)
		isCgroup := info.Type == "cgroup" || info.Type == "cgroup2"
		if !ok || !isCgroup || info.SuperOptions == "" {
			continue
		}

		m := mount{v2: info.Type == "cgroup2", root: info.Root, point: path.Clean(info.Path)}
		if !m.v2 {
			m.controllers = parseControllers(info.SuperOptions)
			if len(m.controllers) == 0 {
				continue
			}
		}

		if !path.IsAbs(m.root) || !path.IsAbs(m.point) || seen[m.key()] {
			continue
		}
		seen[m.key()] = true
		all = append(all, m)
	}
	return all
}

// parseControllers returns the v1 mount options that name a controller or the hierarchy. For
// example, "rw,cpu,cpuacct" gives cpu and cpuacct, and "rw,xattr,name=systemd" gives name=systemd.
func parseControllers(options string) (names []string) {
	for _, opt := range strings.Split(options, ",") {
		name, value, _ := strings.Cut(opt, "=")
		isSetting := value != "" && name != "name"
		if isSetting || name == "release_agent" || slices.Contains(mountFlags, name) {
			continue
		}
		names = append(names, opt)
	}
	return names
}

// TotalMemory returns the host's memory in bytes, or 0 if it is unknown.
func TotalMemory() uint64 {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0
	}
	return uint64(info.Totalram) * uint64(info.Unit) //nolint:unconvert // 32 bits on other processors
}
