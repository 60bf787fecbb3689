package patch

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/system/com"
)

// windowsHost is what patching needs of Windows itself.
type windowsHost struct {
	product    string // WindowsServer2022
	build      string // changes with each cumulative update, at the reboot
	wsus       bool   // Group Policy names an update server
	boot       time.Time
	powerShell string
	connect    func() (com.Apartment, error)
}

// serverReleases names the releases of Windows Server by their build numbers.
var serverReleases = map[uint32]string{14393: "2016", 17763: "2019", 20348: "2022", 26100: "2025"}

const firstWindows11Build = 22000

// windowsProduct is SSM's name for a release. The registry calls Windows 11 "Windows 10".
func windowsProduct(build uint32, server bool) string {
	switch {
	case server:
		return "WindowsServer" + serverReleases[build]
	case build >= firstWindows11Build:
		return "Windows11"
	}
	return "Windows10"
}

// booted is when the host started.
func (t *tools) booted() time.Time {
	if t.windows != nil {
		return t.windows.boot
	}
	return bootTime(t.path("/"))
}

// runPowerShell runs a script. It avoids -File, with which PowerShell exits with 0 after most
// errors, so that a host would be patched even though draining it failed.
func (t *tools) runPowerShell(ctx context.Context, path, text string) error {
	if first, _, _ := strings.Cut(text, "\n"); strings.HasPrefix(first, "#!") && !strings.Contains(first, "pwsh") {
		return errors.New("it starts with #!, but Windows hosts need a PowerShell script")
	}
	if err := os.WriteFile(path, []byte("\ufeff"+text), 0o600); err != nil { // the BOM selects UTF-8
		return err
	}
	defer os.Remove(path)

	// The path goes through the environment, so that it needs no quoting.
	shell := *t
	shell.env = append(slices.Clip(t.env), "FLEET_SCRIPT="+path)
	return shell.once(ctx, t.windows.powerShell, "-NoLogo", "-NoProfile", "-NonInteractive", "-ExecutionPolicy", "Bypass",
		"-Command", "$ErrorActionPreference = 'Stop'; & $env:FLEET_SCRIPT; exit $LASTEXITCODE")
}

// markKilled records the host's patch state as unknown after a timeout or cancellation.
// Windows has no SIGTERM, so the worker is killed before it can record that itself.
func markKilled(o *Order) error {
	release, free, err := lock(filepath.Join(o.Dir, lockFile))
	if !free {
		return err // the lock holder stores a newer result
	}
	defer release()

	s, err := Load(o.Dir)
	if err != nil || o.Preview {
		return err
	}
	if s.Last == nil {
		s.Last = &Report{Format: scanFormat, Operation: o.Operation, Command: o.Command, Started: now(), Ended: now()}
	}
	s.Last.Unknown = "command " + o.Command + " timed out or was cancelled; run it again, with a longer --timeout if needed"
	return s.save(o.Dir)
}
