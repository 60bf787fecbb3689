package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet/node/lib/bounded"

	"golang.org/x/sys/unix"
)

// settle is how long a tree must stay empty before it is considered gone. During exec, a
// process briefly has no environment and therefore no mark.
const settle = 20 * time.Millisecond

// maxEnviron is how much of a process's environment is searched for a mark.
const maxEnviron = 4 << 20

// stat holds fields of /proc/PID/stat.
type stat struct {
	pid     int
	state   byte // 'Z' and 'X' are dead already
	parent  int
	group   int
	session int
	start   uint64
}

// parseStat parses /proc/PID/stat. The parenthesized command name can itself contain spaces
// and parentheses.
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

// signalOne signals a process unless its PID has been reused.
func signalOne(s stat, sig syscall.Signal) {
	p, err := os.FindProcess(s.pid) // opens a pidfd
	if err != nil {
		return
	}
	defer func() { _ = p.Release() }()
	if now, err := readStat(s.pid); err != nil || now.start != s.start {
		return
	}
	_ = p.Signal(sig) // the process may have exited already
}

// killTree kills the child's tree and returns the number of survivors. ended is closed when
// the child has exited but is not yet reaped.
func (p *Process) killTree(ended <-chan struct{}) (survivors int) {
	t := tree{id: p.id, group: p.group, ours: true, spareOlder: p.interrupted, seen: map[int]uint64{}}
	signalGroup(p.id.PID, syscall.SIGTERM)
	for _, s := range t.members() {
		signalOne(s, syscall.SIGTERM)
	}
	if t.waitGone(ended, p.spec.Grace) {
		return 0
	}
	_, survivors = t.kill(ended)
	return survivors
}

// killLeft kills the processes that a reaped child left in its cgroup. It returns whether
// there were any, and how many survived.
func (p *Process) killLeft() (found bool, survivors int) {
	if p.group == nil || !p.group.alive() {
		return false, 0
	}
	t := tree{id: p.id, group: p.group, seen: map[int]uint64{}}
	_, survivors = t.kill(closed)
	return true, survivors
}

// kill sends SIGKILL until the tree is empty or killTimeout passes. It repeats because the
// tree can grow during the walk.
func (t tree) kill(ended <-chan struct{}) (killed, survivors int) {
	deadline := time.Now().Add(killTimeout)
	for {
		members, spared := t.walk() // walk before killing, since descendants are found through their parents
		if !spared {
			// This kills the whole cgroup, so it cannot be used if any process must be spared.
			t.group.kill()
		}
		if t.ownsPID() {
			signalGroup(t.id.PID, syscall.SIGKILL) // all of the group at once
		}
		for _, s := range members {
			signalOne(s, syscall.SIGKILL)
		}

		if t.waitGone(ended, 50*time.Millisecond) {
			return len(t.seen), 0
		}
		if time.Now().After(deadline) {
			// waitGone failed, so count the child itself even if /proc shows no members.
			survivors = max(1, len(t.members()))
			return max(0, len(t.seen)-survivors), survivors
		}
	}
}

// waitGone waits up to timeout until the tree is empty and ended is closed, and reports
// whether both happened. Checking ended keeps a live child from being considered gone when
// /proc is missing.
func (t tree) waitGone(ended <-chan struct{}, timeout time.Duration) bool {
	deadline := time.Now().Add(timeout)
	var emptySince time.Time // zero while the tree has members
	for wait := time.Millisecond; ; wait = min(2*wait, 100*time.Millisecond) {
		// The deadline applies only while processes remain. An empty tree always gets its time to settle.
		gone := len(t.members()) == 0 && isClosed(ended)
		switch {
		case !gone && time.Now().After(deadline):
			return false
		case !gone:
			emptySince = time.Time{}
		case emptySince.IsZero():
			emptySince = time.Now()
		case time.Since(emptySince) >= settle:
			return true
		}
		<-time.After(wait)
	}
}

// closed is an already closed channel, for a child that this process does not wait for.
var closed = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// KillLeftover kills the remaining processes of a child that an earlier agent started, and
// returns their number. It does nothing after a reboot, and spares processes that only reuse
// the child's PID. It returns an error if any survive.
func (c *Cgroups) KillLeftover(ctx context.Context, id Identity) (killed int, err error) {
	const spareOlder = false
	return c.killLeftover(ctx, id, spareOlder)
}

// KillInterrupted is like KillLeftover, but spares the daemons of earlier children with
// the same mark.
func (c *Cgroups) KillInterrupted(ctx context.Context, id Identity) (killed int, err error) {
	const spareOlder = true
	return c.killLeftover(ctx, id, spareOlder)
}

func (c *Cgroups) killLeftover(ctx context.Context, id Identity, spareOlder bool) (killed int, err error) {
	boot, err := BootID()
	if err != nil {
		return 0, err
	}
	if id.PID <= 1 || id.Boot == "" || id.Boot != boot {
		return 0, nil
	}

	// If the child is gone, a process group or session with its ID may belong to a later process.
	// Only the cgroup and the mark are reliable then.
	s, err := readStat(id.PID)
	childGone := errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH)
	if err != nil && !childGone {
		return 0, fmt.Errorf("leftover process %d: %w", id.PID, err)
	}
	ours := !childGone && s.start == id.Start

	if err := ctx.Err(); err != nil {
		return 0, err
	}

	t := tree{id: id, group: c.find(id.Mark), ours: ours, reaped: true, spareOlder: spareOlder, seen: map[int]uint64{}}
	defer t.group.leave()
	killed, survivors := t.kill(closed)
	if survivors > 0 {
		return killed, fmt.Errorf("leftover process %d: %d processes in its tree could not be killed", id.PID, survivors)
	}
	return killed, nil
}

// closeOnExec sets FD_CLOEXEC on descriptors that this process inherited, so that children do
// not get them. Go already sets it on those that it opens.
var closeOnExec = sync.OnceFunc(func() {
	if unix.CloseRange(3, 1<<31-1, unix.CLOSE_RANGE_CLOEXEC) == nil {
		return
	}
	names, err := os.ReadDir("/proc/self/fd") // a kernel before 5.11
	if err != nil {
		return
	}
	for _, e := range names {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
})
