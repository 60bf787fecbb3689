// Package service installs, starts and stops fleet as an operating system service, and
// communicates with the service manager.
//
//   - A host has one fleet service. A service of that name that fleet did not
//     install is reported and left alone, unless Spec.Force is set.
//   - The binary is copied atomically, and a newer installed one is kept.
//   - With an unsupported service manager, Open fails and suggests alternatives.
//   - The agent is not sandboxed, because that would also confine the commands
//     it runs as root. node/system/process limits each command through cgroups
//     delegated to the service.
//
// It supports systemd, launchd and the Windows service control manager, but not OpenRC or
// sysvinit. systemctl and launchctl run through node/system/process. On Windows it calls the
// API, and Supervised handles control requests.
package service

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/process"
)

// Spec describes the service to install.
type Spec struct {
	Binary  string // path of the running binary, which is copied to the install path
	Version string // version of the running binary
	Config  string // path of the configuration file that the service reads
	DataDir string // data directory, for SELinux relabeling
	Force   bool   // replace a newer binary, or a service file that fleet did not write

	FirewallPort string // the port to open in Windows Firewall; "" leaves the firewall as it is

	Warn func(fleet.Warning) // reports an optional part that was not installed; may be nil
}

// Status is the service's state as reported by its manager.
type Status struct {
	Installed bool   `json:"Installed"`
	Running   bool   `json:"Running"`
	State     string `json:"State,omitempty"`    // manager-specific text, such as "active (running)"
	Restarts  int    `json:"Restarts"`           // since the service was started; always 0 on Windows
	Result    string `json:"Result,omitempty"`   // reason for the last exit, such as "exit-code"; "" or "success" if healthy
	File      string `json:"File,omitempty"`     // path of the service file
	Packaged  bool   `json:"Packaged,omitempty"` // the file belongs to a package, so fleet must not change it
	Foreign   bool   `json:"Foreign,omitempty"`  // the file is neither a package's nor written by fleet
	Config    string `json:"Config,omitempty"`   // path of the configuration file that it reads
	Program   string `json:"Program,omitempty"`  // path of the service's binary
	Copied    bool   `json:"Copied,omitempty"`   // fleet copied the binary, so Uninstall removes it

	// Disabled means that the service does not start at boot. Only systemd reports it.
	Disabled bool `json:"-"`

	// Stopped means that the service is neither running, starting nor stopping. Only Windows reports it.
	Stopped bool `json:"-"`

	// Queued means that a start or stop has not finished. A start can wait for other units, such as
	// network-online.target, while the service is still inactive. Only systemd reports it.
	Queued bool `json:"-"`
}

// Manager is a platform's service manager. Its methods are synchronous, except that Start and
// Restart do not wait for the agent to become ready.
type Manager interface {
	// Check returns an error if Install would fail. It changes nothing.
	Check(ctx context.Context, spec Spec) error
	// Install writes the binary and service file, and enables the service at boot. It replaces an
	// earlier installation.
	Install(ctx context.Context, spec Spec) error
	Start(ctx context.Context) error
	Restart(ctx context.Context) error
	Status(ctx context.Context) (Status, error)
	// Disable stops the service and keeps it from starting at boot. It removes no files.
	Disable(ctx context.Context) error
	// Removes lists the paths that Uninstall removes.
	Removes(ctx context.Context) ([]string, error)
	// Uninstall stops the service and removes what Install wrote.
	Uninstall(ctx context.Context) error
	// Commands returns the shell commands that restart the service and show its log.
	Commands() (restart, logs string)
	// Logs returns the service's last log lines, oldest first.
	Logs(ctx context.Context, lines int) ([]string, error)
}

// Run runs a system utility and returns its stdout. An error includes its stderr.
type Run func(ctx context.Context, args ...string) ([]byte, error)

// Limits for system utilities.
const (
	commandTimeout = time.Minute
	policyTimeout  = 30 * time.Minute // semodule compiles the whole policy
	maxOutput      = 8 << 20          // bytes of stdout
	maxStderr      = 1 << 10          // bytes of stderr
)

// runCommand is the production implementation of Run.
func runCommand(ctx context.Context, args ...string) ([]byte, error) {
	spec := process.Spec{Args: args, Timeout: commandTimeout, Env: commandEnv()}
	if args[0] == semodule {
		spec.Timeout = policyTimeout
	}
	stdout, stderr, exit, err := process.Output(ctx, spec, process.Capture{Stdout: maxOutput, Stderr: maxStderr})
	switch {
	case err != nil:
		return nil, err
	case exit.Code != 0:
		message := strings.TrimSpace(stderr.String())
		if message == "" {
			message = fmt.Sprintf("exit code %d", exit.Code)
		}
		return stdout.Bytes, fleet.Errorf(fleet.Other, "%s: %s", strings.Join(args, " "), message)
	}
	return stdout.Bytes, nil
}

// machine gives systemd and launchd access to the host's files and programs.
type machine struct {
	root string // prefix for every path; "" outside tests
	run  Run
}

func (m machine) path(p string) string { return filepath.Join(m.root, p) }

func (m machine) exists(p string) bool {
	_, err := os.Lstat(m.path(p))
	return err == nil
}
