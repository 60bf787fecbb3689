package process

// This file kills all processes in a cgroup. Killing them one by one would race with their forks, so
// the kernel kills the whole group where it can. Otherwise, the group is frozen during the kill.

import (
	"path"
	"strings"
	"syscall"
	"time"

	"fleet/node/lib/sleep"
)

// freezeTimeout bounds the wait for a group to freeze. Freezing prevents forks during a kill.
const freezeTimeout = 100 * time.Millisecond

// processes returns the PIDs in the group and its subgroups. Some may have exited already.
func (g *group) processes() map[int]bool {
	if g == nil {
		return nil
	}
	all := map[int]bool{}
	for _, h := range g.c.hierarchies {
		for _, dir := range g.c.subtree(path.Join(h.base, g.name)) {
			for _, pid := range g.c.procs(dir) {
				all[pid] = true
			}
		}
	}
	return all
}

// kill sends SIGKILL to the whole group without letting a process escape by forking. It uses
// cgroup.kill (Linux 5.14) or freezes the group first. Callers repeat it until the group is
// empty.
func (g *group) kill() {
	if g == nil {
		return
	}
	for _, h := range g.c.hierarchies {
		dir := path.Join(h.base, g.name)
		if h.has("pids") {
			_ = g.c.files.write(path.Join(dir, "pids.max"), "0") // best effort: a fork bomb stops growing
		}
		if h.v2 {
			if err := g.c.files.write(path.Join(dir, "cgroup.kill"), "1"); err == nil {
				continue
			}
		}
		g.killEach(h, dir)
	}
}

// killEach kills the processes in and below dir one by one, while they are frozen if h supports that.
func (g *group) killEach(h *hierarchy, dir string) {
	if f := freezerOf(h); f != nil {
		f.freeze(g.c.files, dir)
		defer f.thaw(g.c.files, dir) // cgroup v1 delivers signals only after the thaw
	}
	for _, d := range g.c.subtree(dir) {
		for _, pid := range g.c.procs(d) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // the process may have exited already
		}
	}
}

// freezer describes the files with which one version of cgroups suspends a group's processes.
type freezer struct {
	control, frozen, thawed string // the control file and its two values
	status, done            string // the status file, and its line once the group is frozen
}

// freezerOf returns the hierarchy's freezer, or nil if it has none.
func freezerOf(h *hierarchy) *freezer {
	switch {
	case h.v2:
		return &freezer{control: "cgroup.freeze", frozen: "1", thawed: "0", status: "cgroup.events", done: "frozen 1"}
	case h.has("freezer"):
		return &freezer{control: "freezer.state", frozen: "FROZEN", thawed: "THAWED", status: "freezer.state", done: "FROZEN"}
	}
	return nil
}

// freeze suspends a group, and waits up to freezeTimeout for that to take effect.
func (f *freezer) freeze(fsys files, dir string) {
	if fsys.write(path.Join(dir, f.control), f.frozen) != nil {
		return // kill without freezing
	}

	deadline := time.Now().Add(freezeTimeout)
	for time.Now().Before(deadline) {
		status, err := fsys.read(path.Join(dir, f.status))
		if err != nil {
			return
		}
		if strings.Contains("\n"+string(status), "\n"+f.done) { // at the start of a line
			return
		}
		sleep.Uninterruptibly(time.Millisecond)
	}
}

func (f *freezer) thaw(fsys files, dir string) {
	_ = fsys.write(path.Join(dir, f.control), f.thawed) // retried by the next kill
}
