//go:build !linux

package process

import (
	"context"
	"errors"
)

func identify(pid int, mark string) Identity {
	boot, _ := BootID() // "" if unknown
	return Identity{PID: pid, Boot: boot, Mark: mark}
}

// Outlive reports whether children can outlive this process: not here.
func (c *Cgroups) Outlive() bool { return false }

// KillInterrupted does nothing on this system, like KillLeftover.
func (c *Cgroups) KillInterrupted(context.Context, Identity) (killed int, err error) { return 0, nil }

var errNoKeepers = errors.New("there are no keepers on this system")

func runKept(context.Context, Spec) (Exit, error) { return Exit{}, errNoKeepers }

// Keep is there for the systems that have keepers.
func Keep(context.Context, string) error { return errNoKeepers }

// UseForker does nothing on this system.
func UseForker() (stop func(), err error) { return func() {}, nil }
