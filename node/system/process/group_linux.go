package process

// This file manages the life of one cgroup: creating it, moving a child into it, and removing it.

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet/node/lib/sleep"
)

// removeTimeout bounds the wait for the kernel to release an empty group.
const removeTimeout = 100 * time.Millisecond

// group is the cgroup for one Spec.Mark. A nil group means no cgroup.
//
// It has one directory in each hierarchy. Children with the same mark, such as the steps of a
// command, share the group, and their daemons stay in it. Every agent on the host "sweeps", which
// means that it removes groups that are empty and unlocked. A new group is both, so it can disappear
// until it is locked.
type group struct {
	c       *Cgroups
	name    string
	held    []func() // release the directory locks
	refused []error  // errors from limits that could not be set
	before  pressure // the counters at the time of join
	reused  bool     // one of its directories existed already
}

// join creates or reuses the group for a mark, and sets its limits. The caller must call
// leave. It returns nil if cgroups are unavailable.
func (c *Cgroups) join(mark string, l Limits) (*group, error) {
	if !c.hasHierarchies() {
		return nil, nil
	}
	c = c.current() // under systemd, new groups go into a scope unit
	name := groupName(mark)
	if mark == "" {
		var b [16]byte
		_, _ = rand.Read(b[:]) // never fails
		name = groupPrefix + hex.EncodeToString(b[:])
	}

	g := &group{c: c, name: name}
	c.mu.Lock()
	c.sweepLocked()
	c.users[name]++
	c.mu.Unlock()

	if err := g.make(l); err != nil {
		g.leave()
		return nil, err
	}
	if g.reused {
		// The kernel's counters include earlier children with the same mark.
		g.before = g.pressure()
	}
	return g, nil
}

// find returns a handle to a mark's group without creating it. The caller must call leave.
func (c *Cgroups) find(mark string) *group {
	if !c.hasHierarchies() || mark == "" {
		return nil
	}
	c = c.withScopes(groupName(mark))
	g := &group{c: c, name: groupName(mark)}
	c.mu.Lock()
	c.users[g.name]++
	c.mu.Unlock()
	return g
}

// make creates and locks the directories and sets the limits. It retries, because another
// agent on this host may sweep them before they are locked.
func (g *group) make(l Limits) (err error) {
	for range makeRetries {
		if err = g.makeOnce(l); !isGroupRemovedError(err) {
			break
		}
		sleep.Uninterruptibly(time.Millisecond)
	}
	return err
}

// isGroupRemovedError reports whether err may be caused by another agent removing the group as stale.
func isGroupRemovedError(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) || errors.Is(err, syscall.EWOULDBLOCK)
}

// unlock releases the directory locks.
func (g *group) unlock() {
	for _, release := range g.held {
		release()
	}
	g.held = nil
}

// makeOnce is one attempt of make. It first discards the locks and errors of the previous attempt.
func (g *group) makeOnce(l Limits) error {
	g.unlock()
	g.refused = nil

	for _, h := range g.c.hierarchies {
		dir := path.Join(h.base, g.name)
		if err := g.c.files.mkdir(dir); errors.Is(err, fs.ErrExist) {
			g.reused = true
		} else if err != nil {
			return err
		}

		const exclusive = false // a shared lock keeps sweeps out, but admits children with the same mark
		release, err := g.c.files.lock(dir, exclusive)
		if err != nil {
			return err
		}
		g.held = append(g.held, release)

		if err := g.writeSettings(dir, settings(h, l)); err != nil {
			return err
		}
	}
	return nil
}

// writeSettings sets the limits in one of the group's directories, and adds those that the kernel
// rejects to g.refused. It fails only if the directory has been removed.
func (g *group) writeSettings(dir string, all []setting) error {
	for _, s := range all {
		if !g.reused && s.isDefault() {
			continue
		}
		err := g.c.files.write(path.Join(dir, s.file), s.value)
		if err == nil {
			continue
		}

		switch {
		case errors.Is(err, syscall.EBUSY):
			// Processes left by an earlier step already exceed the new limit. Keep the old one.
		case isGroupRemovedError(err) && g.gone(dir):
			return err
		case s.wanted:
			// The limit is unsupported or exceeds the parent's. Keep the group and apply the other limits.
			g.refused = append(g.refused, fmt.Errorf("%s: %w", s.file, err))
		}
	}
	return nil
}

// gone reports whether one of the control group's directories has been removed.
func (g *group) gone(dir string) bool {
	_, err := g.c.files.list(dir)
	return errors.Is(err, fs.ErrNotExist)
}

// failedLimits describes the limits that could not be set, or returns "".
func (g *group) failedLimits() string {
	if g == nil || len(g.refused) == 0 {
		return ""
	}
	return strings.ReplaceAll(errors.Join(g.refused...).Error(), "\n", "; ")
}

// directory opens the group's v2 directory, so that the kernel can create a child inside it.
// It returns nil if there is none.
func (g *group) directory() *os.File {
	if g == nil {
		return nil
	}
	for _, h := range g.c.hierarchies {
		if h.v2 {
			if fd, err := openKernelFile(path.Join(h.base, g.name), os.O_RDONLY); err == nil {
				return os.NewFile(uintptr(fd), g.name)
			}
		}
	}
	return nil
}

// place moves a process into the group in every hierarchy. It skips v2 if the process was
// created there, because each move blocks all forks on the machine for some milliseconds.
func (g *group) place(pid int, createdInGroup bool, l Limits) (err error) {
	for range makeRetries {
		if err = g.placeOnce(pid, createdInGroup); !isGroupRemovedError(err) {
			return err
		}

		// Another agent removed the group, so create it again. The process is not in the new one.
		createdInGroup = false
		if err := g.make(l); err != nil {
			return err
		}
	}
	return err
}

func (g *group) placeOnce(pid int, createdInGroup bool) error {
	for _, h := range g.c.hierarchies {
		if h.v2 && createdInGroup {
			continue
		}
		if err := g.c.files.write(path.Join(h.base, g.name, "cgroup.procs"), strconv.Itoa(pid)); err != nil {
			return err
		}
	}
	return nil
}

// leave releases the caller's reference. The last user removes the group, or leaves it to a
// later sweep if it still has processes. A concurrent join recreates it.
func (g *group) leave() {
	if g == nil {
		return
	}
	g.unlock()

	g.c.mu.Lock()
	g.c.users[g.name]--
	last := g.c.users[g.name] == 0
	if last {
		delete(g.c.users, g.name)
	}
	g.c.mu.Unlock()

	if !last || g.removeSoon() {
		return
	}
	g.c.mu.Lock()
	defer g.c.mu.Unlock()
	if len(g.c.stale) < maxStale && !slices.Contains(g.c.stale, g.name) {
		g.c.stale = append(g.c.stale, g.name)
	}
}

// removeSoon removes the group unless it has live processes. It retries, because the kernel
// releases a group shortly after its last process exits.
func (g *group) removeSoon() bool {
	deadline := time.Now().Add(removeTimeout)
	for {
		if g.c.remove(g.name) {
			return true
		}
		if time.Now().After(deadline) || g.alive() {
			return false
		}
		sleep.Uninterruptibly(time.Millisecond)
	}
}

// alive reports whether the group has a live process.
func (g *group) alive() bool {
	for pid := range g.processes() {
		if s, err := readStat(pid); err == nil && !s.dead() {
			return true
		}
	}
	return false
}

// createIn makes a new process start inside a v2 cgroup.
func createIn(attr *syscall.SysProcAttr, dir *os.File) {
	if dir != nil {
		attr.UseCgroupFD = true
		attr.CgroupFD = int(dir.Fd())
	}
}
