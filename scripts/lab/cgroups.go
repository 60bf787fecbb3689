//go:build linux

package lab

// This file creates the lab's cgroups, and runs commands in them. Version 2 of cgroups has a single
// hierarchy, while version 1 mounts one for each set of controllers. The lab creates a group in each
// hierarchy that it uses, below the group of the test process.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// createGroups creates the lab's cgroup in each hierarchy, and lists the hierarchies in a file
// for host.sh.
func (l *Lab) createGroups() {
	l.t.Helper()
	mounted, err := hierarchies()
	l.check(err)

	var list strings.Builder
	for _, h := range mounted {
		group := filepath.Join(h.own, l.name)
		l.check(os.Mkdir(group, 0o755))
		l.groups = append(l.groups, group)
		fmt.Fprintln(&list, h.kind, h.at, h.options)
	}
	l.check(os.WriteFile(l.path("hierarchies"), []byte(list.String()), 0o600))
}

// hierarchy is a mounted tree of control groups.
type hierarchy struct {
	kind    string // cgroup or cgroup2
	at      string // where it is mounted
	options string // mount options
	own     string // directory of the group that this process is in
}

// hierarchies returns the cgroup hierarchies used to track, limit and freeze the hosts'
// processes. Others, such as cpuset, would need configuration first.
func hierarchies() ([]hierarchy, error) {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return nil, err
	}
	own, err := ownGroups()
	if err != nil {
		return nil, err
	}

	var list []hierarchy
	for line := range strings.Lines(string(mounts)) {
		h, controller, ok := parseHierarchy(line)
		if !ok {
			continue
		}
		h.own = filepath.Join(h.at, own[controller])
		if _, err := os.Stat(h.own); err != nil {
			h.own = h.at // this process is in a container; its group is the root here
		}
		list = append(list, h)
	}

	if len(list) == 0 {
		return nil, fmt.Errorf("no control groups are mounted below /sys/fs/cgroup")
	}
	return list, nil
}

// ownGroups returns the path of this process's cgroup for each controller, such as "pids" or
// "name=systemd". The key for version 2 is "".
func ownGroups() (map[string]string, error) {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}

	own := map[string]string{}
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // ID, controllers and path
		if len(fields) != 3 {
			continue
		}
		for controller := range strings.SplitSeq(fields[1], ",") {
			own[controller] = fields[2]
		}
	}
	return own, nil
}

var usedControllers = []string{"name=systemd", "pids", "memory", "cpu", "cpuacct", "freezer"}

// parseHierarchy parses a line of /proc/self/mounts, and also returns the hierarchy's key in
// ownGroups. It returns false for a mount that the lab does not use. For example, this line has
// the key "pids":
//
//	cgroup /sys/fs/cgroup/pids cgroup rw,nosuid,pids 0 0
func parseHierarchy(line string) (h hierarchy, controller string, ok bool) {
	fields := strings.Fields(line) // device, mount point, type and options
	if len(fields) < 4 || !strings.HasPrefix(fields[1], "/sys/fs/cgroup") {
		return h, "", false
	}
	h = hierarchy{kind: fields[2], at: fields[1]}
	if h.kind == "cgroup2" {
		return h, "", true
	}
	if h.kind != "cgroup" {
		return h, "", false
	}

	// In version 1, the mount options name the controllers.
	var controllers []string
	for option := range strings.SplitSeq(fields[3], ",") {
		if slices.Contains(usedControllers, option) {
			controllers = append(controllers, option)
		}
	}
	if len(controllers) == 0 {
		return h, "", false
	}

	// Controllers that are mounted together share their groups, so any of them works as the key.
	controller = controllers[len(controllers)-1]
	h.options = strings.Join(controllers, ",")
	if controller == "name=systemd" {
		h.options = "none," + h.options // this hierarchy has a name, but no real controller
	}
	return h, controller, true
}

// commandInCgroups is a command that runs in the given control groups.
func (l *Lab) commandInCgroups(groups []string, args ...string) *exec.Cmd {
	// The shell moves itself into each group in $1, and then executes the remaining arguments. When a
	// host's systemd reloads, it removes empty groups, including the "login" group in which commands
	// run. The script therefore recreates that group, up to ten times.
	const join = `for g in $1; do
	tries=0
	until { echo $$ >"$g/cgroup.procs"; } 2>/dev/null; do
		if [ "${g##*/}" != login ] || [ $((tries += 1)) -gt 10 ]; then
			echo "lab: cannot join $g" >&2
			exit 125
		fi
		mkdir "$g" 2>/dev/null
	done
done; shift; exec "$@"`

	cmd := exec.Command("/bin/sh", append([]string{"-c", join, "sh", strings.Join(groups, " ")}, args...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8"}
	cmd.Dir = "/"
	return cmd
}
