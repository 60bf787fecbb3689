package service

// This file starts, stops and inspects the agent's systemd service, by running systemctl. The service
// file comes either from a package, or from Install, which writes it to /etc.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/system/config"
)

const unitName = "fleet.service"

// systemd paths. A unit in /etc overrides a package's unit.
const (
	ownUnit      = "/etc/systemd/system/" + unitName
	systemctl    = "/usr/bin/systemctl"
	systemctlOld = "/bin/systemctl"
	journalctl   = "/usr/bin/journalctl"
	restorecon   = "/usr/sbin/restorecon"
	semodule     = "/usr/sbin/semodule"
	selinuxMode  = "/sys/fs/selinux/enforce"
)

var packageUnits = []string{"/usr/lib/systemd/system/" + unitName, "/lib/systemd/system/" + unitName}

// systemd is the manager of most Linux systems.
type systemd struct {
	machine
}

// openSystemd finds systemd below root.
func openSystemd(root string, run Run) (*systemd, error) {
	s := &systemd{machine{root, run}}
	if !s.exists("/run/systemd/system") { // as sd_booted(3)
		return nil, s.errNoSystemd()
	}
	return s, nil
}

// errNoSystemd returns an error that names the host's init system.
func (s *systemd) errNoSystemd() error {
	what := "systemd is not running on this host, which looks like a container"
	switch {
	case s.exists("/run/openrc"):
		what = "this host uses OpenRC, for which fleet cannot install a service"
	case s.exists("/etc/inittab"):
		what = "this host uses sysvinit, for which fleet cannot install a service"
	}
	return fleet.Errorf(fleet.Unavailable, "%s", what).
		WithHint("use --foreground to run the agent in this terminal or container, or use --enroll-only and have your init system run \"fleet agent\"")
}

func (s *systemd) program() program {
	return program{path: s.path(ProgramPath), name: ProgramPath, run: s.run}
}

// ctl runs systemctl.
func (s *systemd) ctl(ctx context.Context, args ...string) ([]byte, error) {
	program := systemctl
	if !s.exists(program) && s.exists(systemctlOld) {
		program = systemctlOld
	}
	out, err := s.run(ctx, append([]string{s.path(program), "--no-ask-password"}, args...)...)
	if err != nil {
		return out, fmt.Errorf("systemd: %w", err)
	}
	return out, nil
}

// packagedUnitPath is the path of a package's service file, "" if there is none.
func (s *systemd) packagedUnitPath() string {
	for _, p := range packageUnits {
		if s.exists(p) {
			return p
		}
	}
	return ""
}

// readUnit reads the service file in /etc.
func (s *systemd) readUnit() (facts unitFacts, found bool, err error) {
	b, err := os.ReadFile(s.path(ownUnit))
	if errors.Is(err, fs.ErrNotExist) {
		return facts, false, nil
	}
	if err != nil {
		return facts, false, fmt.Errorf("read service file: %w", err)
	}
	return parseUnit(string(b)), true, nil
}

// Start starts the service and does not wait until it is ready.
func (s *systemd) Start(ctx context.Context) error {
	_, _ = s.ctl(ctx, "reset-failed", unitName) // the unit may not be loaded
	_, err := s.ctl(ctx, "start", "--no-block", unitName)
	return err
}

// Disable stops the service and keeps it from starting at boot.
func (s *systemd) Disable(ctx context.Context) error {
	_, err := s.ctl(ctx, "disable", "--now", unitName)
	return err
}

// Restart restarts the service and does not wait until it is ready.
func (s *systemd) Restart(ctx context.Context) error {
	_, err := s.ctl(ctx, "restart", "--no-block", unitName)
	return err
}

// Status combines systemd's status with the service file.
func (s *systemd) Status(ctx context.Context) (Status, error) {
	facts, found, err := s.readUnit()
	if err != nil {
		return Status{}, err
	}

	pkg := s.packagedUnitPath()
	st := Status{Installed: found || pkg != "", Config: config.DefaultFile}
	switch {
	case found:
		st.File = ownUnit
		st.Foreign = !facts.ours
		st.Copied = facts.copied && pkg == "" // if a package is installed, it owns the binary
		st.Config = cmp.Or(facts.config, st.Config)
	case pkg != "":
		st.File = pkg
		st.Packaged = true
	default:
		return Status{}, nil
	}
	if s.exists(ProgramPath) {
		st.Program = ProgramPath
	}

	out, err := s.ctl(ctx, "show", unitName, "--property=ActiveState,SubState,Result,NRestarts,Job,UnitFileState")
	if err != nil {
		return st, err
	}
	p := parseProperties(string(out))
	state := p["ActiveState"]
	st.Running = state == "active" || state == "activating" || state == "reloading"
	if state != "" {
		st.State = fmt.Sprintf("%s (%s)", state, p["SubState"])
	}
	st.Queued = p["Job"] != "" && p["Job"] != "0" // older versions of systemd print 0 for no job
	st.Disabled = p["UnitFileState"] == "disabled"
	st.Result = p["Result"]
	st.Restarts, _ = strconv.Atoi(p["NRestarts"]) // absent before systemd 235
	return st, nil
}

// Commands returns the shell commands that restart the service and show its log.
func (s *systemd) Commands() (restart, logs string) {
	return "systemctl restart fleet", "journalctl -u fleet"
}

// Logs returns the service's last journal lines.
func (s *systemd) Logs(ctx context.Context, lines int) ([]string, error) {
	out, err := s.run(ctx, s.path(journalctl),
		"--unit="+unitName, "--lines="+strconv.Itoa(lines), "--no-pager", "--output=short-iso", "--quiet")
	if err != nil {
		return nil, fmt.Errorf("read the service's log: %w", err)
	}
	text := strings.TrimRight(string(out), "\n")
	if text == "" {
		return nil, nil
	}
	return strings.Split(text, "\n"), nil
}
