package service

import (
	"context"
	"time"

	"fleet/node/fleet"
)

// Suffixes of the temporary files that an upgrade writes next to the binary.
const (
	DownloadSuffix = ".new"
	CopySuffix     = ".back"
)

// upgradeFiles returns the files that an upgrade can leave next to a binary, even if it is interrupted.
func upgradeFiles(program string) []string {
	previous := program + PreviousSuffix
	return []string{previous, previous + CopySuffix, program + DownloadSuffix, program + CopySuffix}
}

// guardStartTimeout is how long the guard may take to start on Windows and macOS.
const guardStartTimeout = time.Minute

var (
	errGuardTimeout  = fleet.Errorf(fleet.Unavailable, "it was not running after %s", guardStartTimeout)
	errNotTheService = fleet.Errorf(fleet.Unavailable, "this agent does not run as a service, so it cannot be restarted with the new binary").
				WithHint("replace the binary yourself, or install the service: fleet agent --service")
)

// UpgradeManager is a Manager that supports replacing the running agent's binary, and can run a
// rollback guard.
type UpgradeManager interface {
	Manager

	// CheckMainPID returns an error unless this manager started the process from Program.
	CheckMainPID(ctx context.Context, pid int) error

	// Program returns the path of the service's binary.
	Program() string

	// Output runs a program and returns its stdout.
	Output(ctx context.Context, args ...string) ([]byte, error)

	// AllowToRun tells the host's security policies about a newly written binary.
	AllowToRun(ctx context.Context, path string) error

	// Guard runs a program as a separate service, outside the agent's cgroup, and enables it at
	// boot until Unguard. It returns when the program reports that it is ready.
	Guard(ctx context.Context, args []string) error

	// Unguard removes the guard's service without stopping its process.
	Unguard(ctx context.Context) error
}

// Output runs a program and returns its stdout.
func Output(ctx context.Context, args ...string) ([]byte, error) { return runCommand(ctx, args...) }

var _ UpgradeManager = (*systemd)(nil)
