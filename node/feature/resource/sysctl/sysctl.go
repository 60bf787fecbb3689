// Package sysctl implements the action fleet:sysctl, which sets a parameter of the Linux kernel, both
// now and for later boots.
package sysctl

import "fleet/node/feature/resource/guard"

// Action is fleet:sysctl on one host.
type Action struct {
	Guard       *guard.Guard
	Paths       Paths
	SystemdRuns func() bool
}

// Paths are where a host keeps its kernel parameters.
type Paths struct {
	Kernel string   // the directory with the running values
	Conf   string   // sysctl.conf
	Dirs   []string // drop-in directories, by priority; fleet writes to the first
}

// SystemPaths returns the Paths of this host.
func SystemPaths() Paths {
	return Paths{
		Kernel: "/proc/sys",
		Conf:   "/etc/sysctl.conf",
		Dirs:   []string{"/etc/sysctl.d", "/run/sysctl.d", "/usr/local/lib/sysctl.d", "/usr/lib/sysctl.d", "/lib/sysctl.d"},
	}
}
