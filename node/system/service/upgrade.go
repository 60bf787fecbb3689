package service

import "context"

// UpgradeManager is a Manager that supports replacing the running agent's binary. It restarts
// the agent when it exits, and can run a rollback guard. systemd implements it.
type UpgradeManager interface {
	Manager

	// CheckMainPID returns an error unless this manager started the process from Program.
	CheckMainPID(ctx context.Context, pid int) error

	// Program returns the path of the service's binary.
	Program() string

	// Output runs a program and returns its stdout.
	Output(ctx context.Context, args ...string) ([]byte, error)

	// Relabel restores the SELinux context of a newly written file.
	Relabel(ctx context.Context, path string) error

	// Guard runs a program as a separate service, outside the agent's cgroup, and enables it at
	// boot until Unguard. It returns when the program reports that it is ready.
	Guard(ctx context.Context, args []string) error

	// Unguard removes the guard's service without stopping its process.
	Unguard(ctx context.Context) error
}

// Output runs a program and returns its stdout.
func Output(ctx context.Context, args ...string) ([]byte, error) { return runCommand(ctx, args...) }

var _ UpgradeManager = (*systemd)(nil)
