package personalaccounts

// This file finds the processes of an account. It searches /proc instead of the sessions' control
// groups, because sshd, cron and systemd can also start processes while the account is unlocked.

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"fleet/node/system/process"
)

// loginProcessName is the name of the process that serves an open session; see package login. It adopts
// orphans, so everything that the session has started is its descendant.
const loginProcessName = "fleet-login"

// A selection is a part of an account's processes. It always includes their descendants.
type selection struct {
	groups []string // if set, only processes that have one of these groups
	sudo   bool     // also the commands that the account runs with sudo
}

var everything = selection{sudo: true}

func (s selection) isEverything() bool { return len(s.groups) == 0 }

// A userProcess is a process of an account, or one that it started as another user.
type userProcess struct {
	procStatus
	inSession bool // it belongs to an open session
	implicit  bool // any login has it: the login process, or systemd's manager for the user
}

// hasJobs reports whether any of an account's processes is a background job.
func hasJobs(processes []userProcess) bool {
	return slices.ContainsFunc(processes, func(p userProcess) bool { return !p.inSession && !p.implicit })
}

// procStatus is a part of /proc/PID/status.
type procStatus struct {
	pid, parent int
	name        string
	uid         string   // the real one; a file server of root takes the others while it acts for a user
	groupIDs    []string // with the primary group

	// shellJob is set if its process group is not that of its session's leader. A shell does that for
	// its jobs, and sudo for its command. A daemon starts a new session instead.
	shellJob bool
}

// parseStatus returns false if the process has exited.
func parseStatus(pid int, status string) (_ procStatus, alive bool) {
	fields := map[string][]string{}
	for line := range strings.Lines(status) {
		key, values, _ := strings.Cut(line, ":")
		fields[key] = strings.Fields(values)
	}

	// The state is that of the main thread, which can exit before the others.
	zombie := slices.Contains(fields["State"], "Z") && slices.Contains(fields["Threads"], "1")
	if zombie || len(fields["Uid"]) == 0 {
		return procStatus{}, false
	}

	parent, _ := strconv.Atoi(strings.Join(fields["PPid"], "")) // 0 is no process
	return procStatus{
		pid:      pid,
		parent:   parent,
		name:     strings.Join(fields["Name"], " "),
		uid:      fields["Uid"][0],
		groupIDs: slices.Concat(fields["Gid"], fields["Groups"]),
		shellJob: !slices.Equal(fields["NSpgid"], fields["NSsid"]),
	}, true
}

func readStatus(pid int) (_ procStatus, alive bool) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // empty if the process has exited
	return parseStatus(pid, string(status))
}

// processTable has the living processes of the host.
type processTable struct {
	byPID map[int]procStatus

	// sudoUID returns the UID for which sudo started a process, or "".
	sudoUID func(pid int) string
}

func readProcessTable() (processTable, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return processTable{}, err
	}

	table := processTable{byPID: map[int]procStatus{}, sudoUID: readSudoUID}
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil || pid == os.Getpid() { // someone may have started this agent with sudo
			continue
		}
		if status, alive := readStatus(pid); alive {
			table.byPID[pid] = status
		}
	}
	return table, nil
}

func readSudoUID(pid int) string { return process.Identity{PID: pid}.Getenv("SUDO_UID") }

// find returns the processes of a user with their descendants. With groupIDs, it starts only from
// those that have one of them.
func (t processTable) find(uid string, groupIDs []string, withSudo bool) (found []userProcess) {
	isWanted := func(id string) bool { return slices.Contains(groupIDs, id) }
	roots := map[int]bool{}
	for pid, p := range t.byPID {
		if p.uid == uid && (groupIDs == nil || slices.ContainsFunc(p.groupIDs, isWanted)) {
			roots[pid] = true
		}

		// sudo runs as root, and stays after "nohup sudo JOB &" has lost its shell. A daemon that it
		// has started is not its child, and is left alone.
		if withSudo && isSudo(t.byPID[p.parent]) && t.sudoUID(pid) == uid {
			roots[p.parent] = true
		}

		// After "sudo -i" and "nohup JOB &", sudo ends with the shell, and only the job remains.
		if withSudo && p.parent == 1 && p.shellJob && t.sudoUID(pid) == uid {
			roots[pid] = true
		}
	}

	for _, p := range t.byPID {
		lineage := t.lineage(p)
		if !slices.ContainsFunc(lineage, func(q procStatus) bool { return roots[q.pid] }) {
			continue
		}
		isLogin := func(q procStatus) bool { return q.uid == uid && q.name == loginProcessName }
		found = append(found, userProcess{
			procStatus: p,
			inSession:  slices.ContainsFunc(lineage, isLogin),
			implicit:   isLogin(p) || t.isUserManager(p),
		})
	}
	return found
}

func isSudo(p procStatus) bool { return p.name == "sudo" || p.name == "sudo-rs" }

// isUserManager reports whether p is "systemd --user" or its helper. They outlast a session by a few seconds.
func (t processTable) isUserManager(p procStatus) bool {
	if p.name == "(sd-pam)" {
		p = t.byPID[p.parent]
	}
	return p.name == "systemd" && p.parent == 1
}

// lineage returns a process and its ancestors.
func (t processTable) lineage(p procStatus) []procStatus {
	all := []procStatus{p}

	// The table is not read atomically, so a reused PID can make a cycle.
	for len(all) <= len(t.byPID) {
		parent, found := t.byPID[all[len(all)-1].parent]
		if !found {
			break
		}
		all = append(all, parent)
	}
	return all
}
