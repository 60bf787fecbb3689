package personalaccounts

import (
	"slices"
	"testing"
)

func TestParseStatus(t *testing.T) {
	for status, wantAlive := range map[string]bool{
		"Uid:\t7 0 0 0\nGroups:\t4 27":                                true,
		"State:\tZ (zombie)\nUid:\t7 7 7 7\nGroups:\t27\nThreads:\t1": false,
		"State:\tZ (zombie)\nUid:\t7 7 7 7\nGid:\t27\nThreads:\t2":    true, // only the main thread has exited
		"": false,
	} {
		got, alive := parseStatus(2, status)
		if alive != wantAlive || alive && (got.uid != "7" || !slices.Contains(got.groupIDs, "27")) {
			t.Errorf("%q: got %+v, alive %t; want alive %t, with the real UID 7 and the group 27", status, got, alive, wantAlive)
		}
	}
}

// A daemon leads its session's process group, or has forked from the leader. A shell gives each job its own.
func TestParseShellJob(t *testing.T) {
	for ids, want := range map[string]bool{"NSpgid:\t5\nNSsid:\t5": false, "NSpgid:\t9\nNSsid:\t5": true, "": false} {
		if got, _ := parseStatus(9, "Uid:\t0 0 0 0\n"+ids); got.shellJob != want {
			t.Errorf("%q: a shell's job: %t, want %t", ids, got.shellJob, want)
		}
	}
}

// busyHost has the processes of the user 7, whose group 27 allows sudo, beside those of others.
func busyHost() processTable {
	table := processTable{byPID: map[int]procStatus{}}
	for _, p := range []procStatus{
		{pid: 1, name: "systemd", uid: "0"},
		{pid: 10, parent: 1, name: "systemd", uid: "7"},
		{pid: 11, parent: 10, name: "(sd-pam)", uid: "7"},
		{pid: 20, parent: 1, name: loginProcessName, uid: "7"},
		{pid: 21, parent: 20, name: "bash", uid: "7"},
		{pid: 30, parent: 1, name: "tmux: server", uid: "7", groupIDs: []string{"27"}},
		{pid: 31, parent: 30, name: "su", uid: "0"},
		{pid: 40, parent: 1, name: "sudo", uid: "0"}, // its shell has exited
		{pid: 41, parent: 40, name: "dpkg", uid: "0"},
		{pid: 50, parent: 1, name: "nginx", uid: "0"}, // a daemon that sudo has started
		{pid: 51, parent: 50, name: "worker", uid: "0", shellJob: true},
		{pid: 55, parent: 1, name: "rsync", uid: "0", shellJob: true}, // from "nohup rsync &" after "sudo -i"
		{pid: 56, parent: 1, name: "rsync", uid: "0", shellJob: true}, // someone else's
		{pid: 60, parent: 1, name: "sudo", uid: "0"},                  // someone else's
		{pid: 61, parent: 60, name: "vim", uid: "0"},
		{pid: 70, parent: 71, name: "cycle", uid: "8"},
		{pid: 71, parent: 70, name: "cycle", uid: "8"},
	} {
		table.byPID[p.pid] = p
	}
	table.sudoUID = func(pid int) string { return map[int]string{41: "7", 50: "7", 51: "7", 55: "7", 56: "8", 61: "8"}[pid] }
	return table
}

func pidsOf(processes []userProcess, include func(userProcess) bool) (pids []int) {
	for _, p := range processes {
		if include(p) {
			pids = append(pids, p.pid)
		}
	}
	slices.Sort(pids)
	return pids
}

func TestFindProcesses(t *testing.T) {
	for _, c := range []struct {
		name     string
		groupIDs []string
		withSudo bool
		want     []int
	}{
		{name: "all", withSudo: true, want: []int{10, 11, 20, 21, 30, 31, 40, 41, 55}},
		{name: "a group that may give sudo", groupIDs: []string{"27"}, withSudo: true, want: []int{30, 31, 40, 41, 55}},
		{name: "another group", groupIDs: []string{"27"}, want: []int{30, 31}},
	} {
		found := busyHost().find("7", c.groupIDs, c.withSudo)
		if got := pidsOf(found, func(userProcess) bool { return true }); !slices.Equal(got, c.want) {
			t.Errorf("%s: found %v, want %v", c.name, got, c.want)
		}
	}
}

// Neither an open session nor systemd's manager is a background job.
func TestBackgroundJobs(t *testing.T) {
	found := busyHost().find("7", nil, true)

	got := pidsOf(found, func(p userProcess) bool { return hasJobs([]userProcess{p}) })

	if want := []int{30, 31, 40, 41, 55}; !slices.Equal(got, want) {
		t.Errorf("the jobs are %v, want %v", got, want)
	}
}
