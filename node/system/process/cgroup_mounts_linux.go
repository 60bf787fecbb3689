package process

// This file finds the mounted cgroup hierarchies, and this process's group in each. cgroup v2 has
// one hierarchy, while v1 has one for each set of controllers. A container may mount only a subtree,
// so the path of a group is not always its path below the mount point.

import (
	"bufio"
	"bytes"
	"path"
	"slices"
	"strings"

	"fleet/node/system/sysfile"
)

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
// cgroup v2. The lines look like "4:cpu,cpuacct:/system.slice" for v1, and "0::/system.slice" for v2.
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
