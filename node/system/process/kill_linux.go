package process

// This file kills a tree: a child and all processes that it started. tree_linux.go finds its members,
// by their cgroup, process group, session or "mark", an environment variable that they inherit.
//
// There are two races. A member can fork while the tree is being killed, so the kill is repeated until
// the tree stays empty. A member can also exit, and its PID go to an unrelated process, so start times
// are compared before a signal is sent.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"fleet/node/lib/sleep"
)

// settleTime is how long a tree must stay empty before it is considered gone. During exec, a
// process briefly has no environment and therefore no mark.
const settleTime = 20 * time.Millisecond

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

		const killInterval = 50 * time.Millisecond
		if t.waitGone(ended, killInterval) {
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
	backoff := sleep.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
	for {
		// The deadline applies only while processes remain. An empty tree always gets its time to settle.
		gone := len(t.members()) == 0 && isClosed(ended)
		switch {
		case !gone && time.Now().After(deadline):
			return false
		case !gone:
			emptySince = time.Time{}
		case emptySince.IsZero():
			emptySince = time.Now()
		case time.Since(emptySince) >= settleTime:
			return true
		}
		sleep.Uninterruptibly(backoff.Next())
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

	t := tree{
		id:         id,
		group:      c.find(id.Mark),
		ours:       ours,
		reaped:     true, // this process is not the parent, so the PID can be freed at any time
		spareOlder: spareOlder,
		seen:       map[int]uint64{},
	}
	defer t.group.leave()
	killed, survivors := t.kill(closed)
	if survivors > 0 {
		return killed, fmt.Errorf("leftover process %d: %d processes in its tree could not be killed", id.PID, survivors)
	}
	return killed, nil
}
