package process

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"fleet/node/lib/bounded"

	"golang.org/x/sys/unix"
)

// stat holds fields of /proc/PID/stat.
type stat struct {
	pid     int
	state   byte // 'Z' and 'X' are dead already
	parent  int
	group   int
	session int
	start   uint64
}

// parseStat parses /proc/PID/stat, which starts like this:
//
//	4321 (tmux: server) S 1 4321 4321 ...
//
// The parenthesized command name can itself contain spaces and parentheses.
func parseStat(line string) (stat, error) {
	open, end := strings.IndexByte(line, '('), strings.LastIndexByte(line, ')')
	if open < 1 || end < open {
		return stat{}, fmt.Errorf("stat %.100q: missing command name in parentheses", line)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(line[:open]))
	if err != nil {
		return stat{}, fmt.Errorf("stat: %w", err)
	}

	// After the name come the state, the parent, the process group and the session; see proc(5).
	fields := strings.Fields(line[end+1:])
	const startTimeField = 19
	if len(fields) <= startTimeField || len(fields[0]) != 1 {
		return stat{}, fmt.Errorf("stat of %d: %d fields after the name", pid, len(fields))
	}

	s := stat{pid: pid, state: fields[0][0]}
	for i, to := range []*int{&s.parent, &s.group, &s.session} {
		*to, err = strconv.Atoi(fields[1+i])
		if err != nil {
			return stat{}, fmt.Errorf("stat of %d: %w", pid, err)
		}
	}
	s.start, err = strconv.ParseUint(fields[startTimeField], 10, 64)
	if err != nil {
		return stat{}, fmt.Errorf("stat of %d: %w", pid, err)
	}
	return s, nil
}

func (s stat) dead() bool { return s.state == 'Z' || s.state == 'X' }

func readStat(pid int) (stat, error) {
	b, err := readKernelFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return stat{}, err
	}
	return parseStat(string(b))
}

// BootID returns the kernel's ID for the current boot.
func BootID() (string, error) { return bootID() }

var bootID = sync.OnceValues(func() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("boot ID of this machine: %w", err)
		// identify returns the identity of a running process. It omits the parts that cannot be read.
	}
	return strings.TrimSpace(string(b)), nil
})

func identify(pid int, mark string) Identity {
	id := Identity{PID: pid, Mark: mark}
	if boot, err := BootID(); err == nil {
		id.Boot = boot
	}
	if s, err := readStat(pid); err == nil {
		id.Start = s.start
	}
	return id
}

// tree is a child and all processes that it started.
//
// No single test finds them all, because a process can leave its cgroup, process group or session,
// or clear the "mark", an environment variable that it inherits. It is a member if it keeps any of them.
//
// The ID of the process group and of the session is the child's PID. Once the child is reaped and
// both are empty, the kernel can give that PID to an unrelated process, which must not be killed.
type tree struct {
	id    Identity
	group *group // nil without a cgroup

	// ours is false if the child's PID may have been reused. Only the cgroup and the mark then
	// identify members.
	ours bool

	// reaped is set if nothing reserves the child's PID, so it must be rechecked before each use;
	// see ownsPID.
	reaped bool

	// spareOlder excludes processes that predate the child, and their descendants:
	// daemons of earlier children with the same mark.
	spareOlder bool

	// seen maps the PID of each member found so far to its start time. It keeps track of members
	// during exec, when they have no mark.
	seen map[int]uint64
}

// members lists the living processes of a tree: the control group, the process
// group, the session, what carries the mark, and the descendants of all those.
func (t tree) members() []stat {
	members, _ := t.walk()
	return members
}

// walk returns the members, and whether spareOlder excluded any process. It also records the
// members in t.seen.
func (t tree) walk() (members []stat, spared bool) {
	living, inTree := t.scan()

	older := map[int]bool{}
	if t.spareOlder {
		for _, s := range living {
			if inTree[s.pid] && s.predates(t.id) {
				older[s.pid] = true
			}
		}
		addDescendants(older, living)
	}
	members = slices.DeleteFunc(living, func(s stat) bool { return !inTree[s.pid] || older[s.pid] })

	if t.seen != nil {
		for _, s := range members {
			t.seen[s.pid] = s.start
		}
	}
	return members, len(older) > 0
}

// scan returns the host's living processes other than init and this one, and which of their PIDs
// belong to the tree.
func (t tree) scan() (living []stat, inTree map[int]bool) {
	pids := listPIDs()
	inCgroup := t.group.processes()
	maps.Copy(pids, inCgroup) // may include processes started after /proc was listed

	self := os.Getpid()
	ours := t.ownsPID()
	inTree = map[int]bool{}
	for pid := range pids {
		if pid <= 1 || pid == self {
			continue
		}
		s, err := readStat(pid)
		if err != nil || s.dead() {
			continue
		}
		living = append(living, s)

		relatedByID := pid == t.id.PID || s.group == t.id.PID || s.session == t.id.PID
		related := ours && relatedByID
		inTree[pid] = inCgroup[pid] || related || hasEnvironmentMark(pid, t.id.Mark) || t.wasMember(s)
	}
	addDescendants(inTree, living)
	return living, inTree
}

// wasMember reports whether an earlier walk found this process, and not just its PID, in the tree.
func (t tree) wasMember(s stat) bool {
	start, ok := t.seen[s.pid]
	return ok && start == s.start
}

// listPIDs returns the processes in /proc, as far as it can be read.
func listPIDs() map[int]bool {
	pids := map[int]bool{}
	dir, err := os.Open("/proc")
	if err != nil {
		return pids
	}
	names, _ := dir.Readdirnames(-1) // use partial results after an error
	_ = dir.Close()                  // opened read-only

	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids[pid] = true
		}
	}
	return pids
}

// predates reports whether s started before id. Within one clock tick, the lower PID is older.
func (s stat) predates(id Identity) bool {
	if s.start != id.Start {
		return s.start < id.Start
	}
	return s.pid < id.PID
}

// addDescendants extends a set of process IDs by their descendants.
func addDescendants(set map[int]bool, all []stat) {
	for grown := true; grown; {
		grown = false
		for _, s := range all {
			if !set[s.pid] && set[s.parent] {
				set[s.pid] = true
				grown = true
			}
		}
	}
}

// ownsPID reports whether the child's PID still refers to the child, its process group or its
// session. The kernel does not reuse a PID while any of them exists.
func (t tree) ownsPID() bool {
	if !t.ours {
		return false
	}
	if !t.reaped {
		return true
	}
	if s, err := readStat(t.id.PID); err == nil {
		return s.start == t.id.Start
	}

	// The child is gone, but a known member may still hold its PID as a group or session ID.
	for pid, start := range t.seen {
		s, err := readStat(pid)
		if err != nil || s.start != start {
			continue
		}
		if s.group == t.id.PID || s.session == t.id.PID {
			return true
		}
	}
	return false
}

// maxEnviron is how much of a process's environment is searched for a mark.
const maxEnviron = 4 << 20

// hasEnvironmentMark reports whether a process carries the mark in its environment.
func hasEnvironmentMark(pid int, mark string) bool {
	if mark == "" {
		return false
	}
	f, err := os.Open("/proc/" + strconv.Itoa(pid) + "/environ")
	if err != nil {
		return false
	}
	defer f.Close()
	want := []byte(MarkVariable + "=" + mark)
	buf, _ := bounded.Excerpt(f, maxEnviron) // search whatever could be read
	for entry := range bytes.SplitSeq(buf, []byte{0}) {
		if bytes.Equal(entry, want) {
			return true
		}
	}
	return false
}

// closeOnExec sets FD_CLOEXEC on descriptors that this process inherited, so that children do
// not get them. Go already sets it on those that it opens.
var closeOnExec = sync.OnceFunc(func() {
	const firstFD, lastFD = 3, 1<<31 - 1 // all but stdin, stdout and stderr
	if unix.CloseRange(firstFD, lastFD, unix.CLOSE_RANGE_CLOEXEC) == nil {
		return
	}
	names, err := os.ReadDir("/proc/self/fd") // a kernel before 5.11
	if err != nil {
		return
	}
	for _, e := range names {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd >= firstFD {
			unix.CloseOnExec(fd)
		}
	}
})
