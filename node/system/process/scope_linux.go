package process

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/godbus/dbus/v5"

	"fleet/node/lib/sleep"
)

// A scope is a systemd unit around processes that systemd did not start. If it is "delegated", its
// creator may make control groups inside it. A slice is the parent directory of such units:
//
//	system.slice/fleet.service                   the agent
//	system.slice/fleet-commands-ID.scope/GROUP   a command or session
//
// When the agent runs as a systemd service, its children's control groups are in a
// delegated transient scope. The scope survives a restart of the service, and at shutdown
// systemd stops it after the agent and before the network.
//
// Each agent process creates one scope, for its first child. systemd removes a scope as
// soon as it is empty, so an idle anchor process stays in it until the agent exits.

const (
	serviceUnit = "fleet.service"
	scopePrefix = "fleet-commands-"

	// anchorArgument, passed to KeeperCommand instead of a directory, runs the process as a
	// scope's anchor.
	anchorArgument = "scope"

	scopeTimeout = 2 * time.Second // after this timeout, the child runs without a scope
	scopeRetry   = time.Minute
)

// scope is the state of the agent's scope.
type scope struct {
	// start creates the unit. The channel is closed when its anchor has exited.
	start func(unit string) (<-chan struct{}, error)

	mu           sync.Mutex // guards what follows
	groups       *Cgroups   // inside the scope; nil if there is none
	anchorExited <-chan struct{}
	err          error     // error from the last attempt
	retry        time.Time // after a failure, the earliest time for the next attempt
}

// sliceOf returns the directory of the service's slice, or "" if the control group ownDir does not
// belong to the service. For ".../system.slice/fleet.service/agent", it returns ".../system.slice".
func sliceOf(ownDir string) string {
	serviceDir := strings.TrimSuffix(ownDir, "/"+agentLeaf)
	slice, ok := strings.CutSuffix(serviceDir, "/"+serviceUnit)
	if !ok || !strings.HasSuffix(slice, ".slice") {
		return ""
	}
	return slice
}

// current returns where new groups are created: in the scope if possible, else in c. It starts a
// scope if there is none, unless that failed within the last scopeRetry.
func (c *Cgroups) current() *Cgroups {
	if c == nil || c.scope == nil {
		return c
	}
	s := c.scope
	s.mu.Lock()
	defer s.mu.Unlock()

	if isClosed(s.anchorExited) { // without its anchor, the scope can disappear at any time
		s.groups = nil
	}
	if s.groups != nil {
		return s.groups
	}
	if time.Now().Before(s.retry) {
		return c
	}

	unit := scopePrefix + strings.ToLower(rand.Text()[:8]) + ".scope"
	s.anchorExited, s.err = s.start(unit)
	if s.err != nil {
		s.retry = time.Now().Add(scopeRetry)
		return c
	}
	s.groups = c.inScope(unit)
	return s.groups
}

// inScope returns a Cgroups that creates its groups inside the given scope unit. Hierarchies
// that systemd does not use to track processes keep their base directory.
func (c *Cgroups) inScope(unit string) *Cgroups {
	groups := &Cgroups{files: c.files, users: map[string]int{}}
	for _, h := range c.hierarchies {
		if !h.hasScopes() {
			groups.hierarchies = append(groups.hierarchies, h)
			continue
		}

		scoped := h.belowScope(unit)
		if scoped.v2 {
			// The empty mount makes this treat the scope as a delegated subtree.
			// A controller that could not be enabled is reported in Exit.Unbound.
			groups.enableControllers(scoped, mount{})
		}
		groups.hierarchies = append(groups.hierarchies, scoped)
	}
	return groups
}

// hasScopes reports whether systemd creates a directory for each scope in this hierarchy.
func (h *hierarchy) hasScopes() bool { return h.slice != "" }

// belowScope returns a hierarchy like h whose groups are in the directory of a scope unit.
func (h *hierarchy) belowScope(unit string) *hierarchy {
	return &hierarchy{v2: h.v2, base: path.Join(h.slice, unit), controllers: h.controllers}
}

// withScopes returns c extended with every systemd scope that contains the named group,
// including scopes from before an agent restart.
func (c *Cgroups) withScopes(group string) *Cgroups {
	if c.scope == nil {
		return c
	}
	all := &Cgroups{files: c.files, users: map[string]int{}, hierarchies: slices.Clone(c.hierarchies)}
	for _, h := range c.hierarchies {
		units, _ := c.files.list(h.slice) // none without a slice
		for _, unit := range units {
			if !strings.HasPrefix(unit, scopePrefix) {
				continue
			}
			scoped := h.belowScope(unit)
			if _, err := c.files.list(path.Join(scoped.base, group)); err == nil {
				all.hierarchies = append(all.hierarchies, scoped)
			}
		}
	}
	return all
}

// problem returns why the scope could not be started, as a suffix for Cgroups.String, or "".
func (s *scope) problem() string {
	if s == nil {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		return ""
	}
	return "; no systemd scope: " + s.err.Error()
}

// startScope starts an anchor and has systemd create the unit around it.
func (c *Cgroups) startScope(unit string) (<-chan struct{}, error) {
	stdin, hold, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	p, err := Start(context.Background(), Spec{
		Args:  []string{ownBinary(), KeeperCommand, anchorArgument},
		Stdin: stdin,
		Spawned: func(id Identity) error {
			ctx, cancel := context.WithTimeout(context.Background(), scopeTimeout)
			defer cancel()
			err := c.moveToScope(ctx, unit, id.PID)
			if err != nil && ctx.Err() != nil {
				return fmt.Errorf("timed out after %s", scopeTimeout)
			}
			return err
		},
	})
	if err != nil {
		_ = hold.Close() // nothing was written
		return nil, err
	}

	// The anchor exits at the end of its input, so hold the pipe open for as long as it runs.
	go func() {
		defer hold.Close()
		p.Wait()
	}()
	return p.done, nil
}

// moveToScope creates the unit and waits until the process is in it.
func (c *Cgroups) moveToScope(ctx context.Context, unit string, pid int) error {
	// There is at least one, because c.scope is set only when a hierarchy has a slice.
	tracked := slices.DeleteFunc(slices.Clone(c.hierarchies), func(h *hierarchy) bool { return !h.hasScopes() })

	// systemd's own socket works without a D-Bus daemon.
	bus, err := dbus.Dial("unix:path=/run/systemd/private", dbus.WithContext(ctx))
	if err != nil {
		return err
	}
	defer bus.Close() //nolint:errcheck // the reply was read

	if err := bus.Auth([]dbus.Auth{dbus.AuthExternal("0")}); err != nil { // as UID 0
		return err
	}

	type property struct {
		Name  string
		Value any
	}
	properties := []property{
		{"Description", "fleet commands and sessions"},
		{"PIDs", []uint32{uint32(pid)}},
		{"Slice", path.Base(tracked[0].slice)},
		{"Delegate", true},
		{"TasksMax", uint64(math.MaxUint64)},
		{"After", []string{"basic.target", "network.target", "network-online.target"}},
		// The agent stops first, so that it does not report a reboot as a failed script.
		{"Before", []string{serviceUnit}},
	}
	// The method's last argument must be an empty list of this type.
	var auxiliary []struct {
		Name       string
		Properties []property
	}

	manager := bus.Object("org.freedesktop.systemd1", "/org/freedesktop/systemd1")
	const method = "org.freedesktop.systemd1.Manager.StartTransientUnit"
	const noFlags = 0
	const jobMode = "fail" // do not replace a conflicting job that systemd has queued
	if err := manager.CallWithContext(ctx, method, noFlags, unit, jobMode, properties, auxiliary).Err; err != nil {
		return err
	}

	// The call only queues a job, so the process may not have been moved yet.
	for _, h := range tracked {
		for !slices.Contains(c.procs(path.Join(h.slice, unit)), pid) {
			if !sleep.For(ctx, time.Millisecond) {
				return ctx.Err()
			}
		}
	}
	return nil
}

// runScopeAnchor waits until the agent exits or the scope is stopped.
func runScopeAnchor(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin) // wait for EOF
	}()
	<-ctx.Done()
}
