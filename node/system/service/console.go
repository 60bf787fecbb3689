package service

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"fleet/node/fleet"
)

const (
	consoleUnitName = "fleet-console.service"
	consoleUnitPath = "/etc/systemd/system/" + consoleUnitName

	credentialsVersion = 247 // first systemd version with LoadCredential
	agentGroup         = "fleet"
)

//go:embed fleet-console.service
var consoleTemplate string

// Console describes the service of a shared console. Unlike the agent, it is confined and does not run as root.
type Console struct {
	Binary, Version string            // as in Spec
	Args            []string          // arguments after "fleet console"
	Files           map[string]string // by flag; the service gets private copies
	LowPort         bool              // it listens on a port below 1024
}

// CheckConsoleFile fails if path is in dir, the service's CREDENTIALS_DIRECTORY, but systemd did not put it there.
func CheckConsoleFile(dir, path string) error {
	if _, err := os.Stat(path); err != nil && filepath.Dir(path) == dir {
		return fleet.Errorf(fleet.Other, "systemd's LoadCredential did not pass the files to the service: %s", err).
			WithHint("in a container, /run must be a shared mount: run mount --make-shared /run, also at each boot; the modes of your files are not the cause")
	}
	return nil
}

// InstallConsole writes and enables the service, restarts it, and waits until it is ready.
func InstallConsole(ctx context.Context, c Console) error {
	s, err := openForConsole()
	if err != nil {
		return err
	}
	_, err = user.LookupGroup(agentGroup)
	hasAgentGroup := err == nil
	return s.installConsole(ctx, c, hasAgentGroup)
}

// UninstallConsole stops and removes the service, and reports whether there was one. The binary stays.
func UninstallConsole(ctx context.Context) (bool, error) {
	s, err := openForConsole()
	if err != nil {
		return false, err
	}
	return s.uninstallConsole(ctx)
}

// HasConsole reports whether this host has a service file for the console.
func HasConsole() bool { return machine{}.exists(consoleUnitPath) }

func openForConsole() (*systemd, error) {
	s, err := openSystemd("", runCommand)
	switch {
	case err != nil || runtime.GOOS != "linux":
		return nil, fleet.Errorf(fleet.Unavailable, "the console's service is unsupported on this host: it requires systemd").
			WithHint("have your service manager run fleet console --listen, without --install")
	case os.Geteuid() != 0:
		return nil, fleet.Errorf(fleet.Denied, "installing or removing the service requires root").WithHint("run the command with sudo")
	}
	return s, nil
}

// consoleUnit returns the console's systemd unit. If group is true, the service joins the
// agent's Unix group, so that the console can query the local agent's role.
func consoleUnit(c Console, group bool) (string, error) {
	start := "ExecStart=" + ProgramPath + " console"
	for _, arg := range c.Args {
		word, err := unitWord(arg)
		if err != nil {
			return "", err
		}
		start += " " + word
	}

	var settings []string
	for _, flag := range slices.Sorted(maps.Keys(c.Files)) {
		path, err := credentialPath(c.Files[flag])
		if err != nil {
			return "", err
		}
		settings = append(settings, "LoadCredential="+flag+":"+path)
		start += " --" + flag + " ${CREDENTIALS_DIRECTORY}/" + flag
	}
	settings = append(settings, start)

	if c.LowPort {
		settings = append(settings, "CapabilityBoundingSet=CAP_NET_BIND_SERVICE", "AmbientCapabilities=CAP_NET_BIND_SERVICE")
	} else {
		settings = append(settings, "CapabilityBoundingSet=")
	}
	if group {
		settings = append(settings, "SupplementaryGroups="+agentGroup)
	}
	return strings.Replace(consoleTemplate, "@SETTINGS@", strings.Join(settings, "\n"), 1), nil
}

// credentialPath returns a file's absolute path, escaped for the LoadCredential setting.
func credentialPath(file string) (string, error) {
	path, err := filepath.Abs(file)
	if err != nil {
		return "", err
	}
	if _, err := unitWord(path); err != nil { // only to reject control characters
		return "", err
	}
	if strings.Contains(path, `\`) || strings.HasSuffix(path, " ") { // LoadCredential has no quoting
		return "", fleet.Errorf(fleet.Invalid, "the path %.200q cannot be used in a service file: it contains a backslash or ends in a space", path)
	}
	return strings.ReplaceAll(path, "%", "%%"), nil
}

// hasConsole reports whether the console's service file exists. It fails for one that fleet did
// not write.
func (s *systemd) hasConsole() (bool, error) {
	b, err := os.ReadFile(s.path(consoleUnitPath))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("read service file: %w", err)
	case !parseUnit(string(b)).ours:
		return true, fleet.Errorf(fleet.Conflict, "the service file %s was not created by fleet", consoleUnitPath).
			WithHint("run systemctl disable --now fleet-console, then remove the file")
	}
	return true, nil
}

func (s *systemd) installConsole(ctx context.Context, c Console, group bool) error {
	text, err := consoleUnit(c, group)
	if err != nil {
		return err
	}
	if _, err := s.hasConsole(); err != nil { // never overwrite an administrator's own unit
		return err
	}

	out, err := s.ctl(ctx, "--version")
	if err != nil {
		return err
	}
	var version int
	if _, err := fmt.Sscanf(string(out), "systemd %d", &version); err == nil && version < credentialsVersion {
		return fleet.Errorf(fleet.Unavailable, "the console's service requires systemd %d or later; this host has %d", credentialsVersion, version).
			WithHint("write your own unit that runs fleet console --listen, with Type=notify")
	}

	if err := s.installConsoleBinary(ctx, Spec{Binary: c.Binary, Version: c.Version}); err != nil {
		return err
	}
	if err := replaceFile(s.path(consoleUnitPath), strings.NewReader(text), 0o644, nil); err != nil {
		return fmt.Errorf("write service file: %w", err)
	}
	if s.exists(restorecon) && s.exists(selinuxMode) {
		if _, err := s.run(ctx, s.path(restorecon), s.path(ProgramPath), s.path(consoleUnitPath)); err != nil {
			return fmt.Errorf("restore SELinux contexts: %w", err)
		}
	}

	for _, args := range [][]string{{"daemon-reload"}, {"enable", consoleUnitName}} {
		if _, err := s.ctl(ctx, args...); err != nil {
			return err
		}
	}
	if _, err := s.ctl(ctx, "restart", consoleUnitName); err != nil {
		return s.disableFailedConsole(ctx, err)
	}
	return nil
}

// disableFailedConsole disables a console that did not start, and returns cause with the end of its log.
func (s *systemd) disableFailedConsole(ctx context.Context, cause error) error {
	// This is best effort: the hint points to the log.
	lines, _ := s.run(ctx, s.path(journalctl), "--unit="+consoleUnitName, "--lines=10", "--no-pager", "--output=cat", "--quiet")
	details := strings.TrimSpace(fmt.Sprintf("%s\n%s", cause, lines))

	hint := "the service was stopped and disabled; see journalctl -u fleet-console, then repeat this command"
	if _, err := s.ctl(context.WithoutCancel(ctx), "disable", "--now", consoleUnitName); err != nil {
		hint = "systemd keeps retrying; see journalctl -u fleet-console, then repeat this command or run fleet console --uninstall"
	}
	return fleet.Errorf(fleet.Other, "%s did not start: %s", consoleUnitName, details).WithHint("%s", hint)
}

// installConsoleBinary copies the running binary to ProgramPath. It never replaces the agent's
// binary: only an upgrade can roll that back.
func (s *systemd) installConsoleBinary(ctx context.Context, spec Spec) error {
	if s.exists(ProgramPath) {
		same, err := sameContent(spec.Binary, s.path(ProgramPath))
		if err != nil {
			return err
		}
		if same {
			return nil
		}
		if s.exists(ownUnit) || s.packagedUnitPath() != "" {
			return fleet.Errorf(fleet.Conflict, "the service runs %s, which is the agent's binary and differs from this one", ProgramPath).
				WithHint("run this command with %s, or upgrade this host first", ProgramPath)
		}
	}

	_, err := s.program().install(ctx, spec)
	if fleet.KindOf(err) == fleet.Conflict {
		return fleet.Errorf(fleet.Conflict, "%s", err).WithHint("run this command with %s", ProgramPath)
	}
	return err
}

func (s *systemd) uninstallConsole(ctx context.Context) (bool, error) {
	installed, err := s.hasConsole()
	if err != nil {
		return false, err
	}
	if !installed {
		return false, nil
	}

	if _, err := s.ctl(ctx, "disable", "--now", consoleUnitName); err != nil {
		return false, err
	}
	_, _ = s.ctl(ctx, "clean", "--what=state", consoleUnitName) // it holds only the public trust.json
	if err := os.Remove(s.path(consoleUnitPath)); err != nil {
		return false, fmt.Errorf("remove service file: %w", err)
	}
	_, err = s.ctl(ctx, "daemon-reload")
	return true, err
}
