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

// Outlive returns false, because keepers exist only on Linux.
func (c *Cgroups) Outlive() bool { return false }

// KillInterrupted does nothing on this system, like KillLeftover.
func (c *Cgroups) KillInterrupted(context.Context, Identity) (killed int, err error) { return 0, nil }

var errNoKeepers = errors.New("keeper processes are supported only on Linux")

func runKept(context.Context, Spec) (Exit, error) { return Exit{}, errNoKeepers }

// Keep is not supported on this platform.
func Keep(context.Context, string) error { return errNoKeepers }

// UseForker does nothing on this system.
func UseForker() (stop func(), err error) { return func() {}, nil }
