package process

import "context"

// Cgroups is a stub, because macOS has no cgroups.
type Cgroups struct{}

// OpenCgroups returns a stub.
func OpenCgroups() *Cgroups { return &Cgroups{} }

// String describes how child processes are contained.
func (c *Cgroups) String() string { return "process group only: this system has no control groups" }

// group is always nil on macOS.
type group struct{}

type pressure struct{ kills, refusals uint64 }

func (c *Cgroups) join(string, Limits) (*group, error) { return nil, nil }
func (g *group) place(int, bool, Limits) error         { return nil }
func (g *group) failedLimits() string                  { return "" }
func (g *group) since() pressure                       { return pressure{} }
func (g *group) leave()                                {}

func (p *Process) killLeft() (any bool, survivors int) { return false, 0 }

// KillLeftover does nothing on macOS. Without process start times, a leftover process cannot
// be distinguished from one that reuses its PID.
func (c *Cgroups) KillLeftover(context.Context, Identity) (killed int, err error) { return 0, nil }

// TotalMemory returns 0 (unknown) on macOS.
func TotalMemory() uint64 { return 0 }
