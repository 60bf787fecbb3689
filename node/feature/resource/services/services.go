// Package services implements the action fleet:service for systemd, launchd and the Windows service
// control manager. The file actions use it too, for the service that reads a file.
//
// It calls a service of systemd a unit, and one of the other two a daemon.
package services

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
)

// Manager is a host's service manager.
type Manager struct {
	SystemdDir   string        // exists while systemd runs
	LaunchdDirs  []string      // have the property lists of launchd's jobs
	DaemonSettle time.Duration // how long a started daemon must stay up
}

// SystemManager returns the Manager of this host.
func SystemManager() Manager {
	return Manager{
		SystemdDir:   "/run/systemd/system",
		LaunchdDirs:  []string{"/Library/LaunchDaemons", "/System/Library/LaunchDaemons"},
		DaemonSettle: serviceSettle,
	}
}

var errOwnService = errors.New("refusing to stop or disable the fleet agent, which manages this host")

// Ensure makes one pass of fleet:service.
func (m *Manager) Ensure(ctx context.Context, s *converge.Step) error {
	name, nameErr := s.Text("name")
	state, stateErr := s.Choice("state", "")
	enable, enabledErr := s.Flag("enabled", false)
	if err := errors.Join(s.CheckInputs(), nameErr, stateErr, enabledErr); err != nil {
		return err
	}
	enableOrUnset, _ := s.Flag("enabled", true) //nolint:errcheck // checked above

	goal := Goal{Stop: state == "stopped", Enable: enable, Disable: !enableOrUnset}
	// The service is started by default, unless the step sets only the input enabled.
	onlyEnabled := state == "" && (goal.Enable || goal.Disable)
	goal.Start = !goal.Stop && !onlyEnabled

	name, err := ParseName(name)
	if err != nil {
		return fmt.Errorf("input name: %w", err)
	}
	s.Subject = "service " + strings.TrimSuffix(name, ".service")

	if runtime.GOOS == "linux" {
		return m.ensureUnit(ctx, s, name, goal)
	}
	if _, watches := s.Step.Inputs["watchSeconds"]; watches {
		return errors.New("input watchSeconds requires systemd")
	}
	if IsAgent(name) && (goal.Stop || goal.Disable) {
		return fmt.Errorf("%s: %w", s.Subject, errOwnService)
	}
	return m.EnsureDaemon(ctx, s, name, goal)
}

// Goal is the wanted state of a service. The zero value changes nothing.
type Goal struct{ Start, Stop, Enable, Disable bool }

// ParseName checks a name, and returns it as this system's service manager expects it.
func ParseName(name string) (string, error) {
	if runtime.GOOS == "linux" {
		return document.ServiceUnit(name)
	}
	name = strings.TrimSpace(name)
	if !document.IsDaemonName(name) {
		return "", fmt.Errorf("invalid service %.80q: expected one service name, without wildcards", name)
	}
	return name, nil
}

// IsAgent reports whether a result of ParseName is fleet's own service.
func IsAgent(name string) bool {
	switch runtime.GOOS {
	case "windows":
		return strings.EqualFold(name, "fleet")
	case "darwin":
		return strings.EqualFold(name, "local.fleet")
	}
	return name == agentUnit
}
