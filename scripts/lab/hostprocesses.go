//go:build linux

package lab

// This file lists the processes of a simulated host from outside, by reading its cgroups. The PIDs are
// those of the real machine, not those of the host's own PID namespace.

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// process is one process of a host, as the machine sees it.
type process struct {
	pid  int
	args []string
}

// processes returns the host's processes that match keep, or all if keep is nil.
func (h *Host) processes(keep func(process) bool) []process {
	h.lab.t.Helper()
	seen := map[int]bool{} // each hierarchy lists the same processes
	var list []process
	for _, group := range h.groups() {
		for _, pid := range h.pidsBelow(group) {
			if seen[pid] {
				continue
			}
			seen[pid] = true

			line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			if err != nil {
				continue // it has exited
			}
			p := process{pid: pid, args: strings.Split(strings.TrimRight(string(line), "\x00"), "\x00")}
			if keep == nil || keep(p) {
				list = append(list, p)
			}
		}
	}
	return list
}

// pidsBelow returns the PIDs in a cgroup and its descendants. It ignores groups that are removed
// while it reads them.
func (h *Host) pidsBelow(group string) (pids []int) {
	h.lab.t.Helper()
	err := filepath.WalkDir(group, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() != "cgroup.procs" {
			return nil
		}
		procs, err := os.ReadFile(path)
		if err != nil {
			return nil
		}

		for field := range strings.FieldsSeq(string(procs)) {
			if pid, err := strconv.Atoi(field); err == nil {
				pids = append(pids, pid)
			}
		}
		return nil
	})
	h.lab.check(err)
	return pids
}
