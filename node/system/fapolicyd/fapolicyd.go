// Package fapolicyd keeps fleet's binary on the list of files that fapolicyd trusts.
//
// fapolicyd lets programs run only if a package installed them or a trust file lists them. Its default
// rules exempt root, so an untrusted agent starts. But it cannot start itself again as the server for
// SFTP, and other accounts cannot run it at all.
package fapolicyd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/system/digestfile"
)

const (
	// TrustFile lists fleet's binaries, and nothing else.
	TrustFile = "/etc/fapolicyd/trust.d/fleet"

	configFile     = "/etc/fapolicyd/fapolicyd.conf"
	controlProgram = "/usr/sbin/fapolicyd-cli"
	pidFile        = "/run/fapolicyd.pid"
)

// The daemon reloads in the background. On Debian, it then reads the files of all packages.
const (
	reloadTimeout = 2 * time.Minute
	reloadPoll    = 500 * time.Millisecond
)

// Host is a system that may have fapolicyd.
type Host struct {
	Root string // empty, except in tests

	// Run returns the output of a program that succeeds. Only the methods that change trust use it.
	Run func(ctx context.Context, args ...string) ([]byte, error)
}

// Installed reports whether the host has fapolicyd, which need not be running.
func (h Host) Installed() bool { return h.exists(controlProgram) }

// HasTrustFile reports whether TrustFile exists.
func (h Host) HasTrustFile() bool { return h.exists(TrustFile) }

// trustSetting matches the sources of trust in configFile, as in "trust = rpmdb,file".
var trustSetting = lazyregexp.New(`(?m)^\s*trust\s*=(.*)$`)

// IgnoresTrustFiles reports whether the daemon trusts only packages, which is Debian's default.
func (h Host) IgnoresTrustFiles() bool {
	config, _ := os.ReadFile(h.Root + configFile) //nolint:errcheck // the default includes files
	setting := trustSetting.FindStringSubmatch(string(config))
	return setting != nil && !strings.Contains(setting[1], "file")
}

// Remedy says how to make the daemon trust fleet.
func (h Host) Remedy() string {
	const write = "fleet agent --service"
	if h.IgnoresTrustFiles() {
		return `append ",file" to the setting trust in ` + configFile + ", and run on the host: systemctl restart fapolicyd && " + write
	}
	return "run on the host: " + write
}

// Running reports whether the daemon runs.
func (h Host) Running() bool {
	pid, err := os.ReadFile(h.Root + pidFile)
	if err != nil {
		return false
	}
	name, _ := os.ReadFile(h.Root + "/proc/" + strings.TrimSpace(string(pid)) + "/comm") //nolint:errcheck // it has exited
	return string(name) == "fapolicyd\n"
}

func (h Host) exists(path string) bool {
	_, err := os.Stat(h.Root + path)
	return err == nil
}

// Trust replaces TrustFile with the current content of those paths that exist. If the daemon reads
// that file, Trust returns once it is loaded.
func (h Host) Trust(ctx context.Context, paths ...string) error {
	var entries []string
	for _, path := range paths {
		file, err := digestfile.Identify(h.Root + path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		entries = append(entries, fmt.Sprintf("%s %d %s\n", path, file.Size, file.SHA256))
	}

	if err := os.MkdirAll(h.Root+filepath.Dir(TrustFile), 0o755); err != nil {
		return err
	}
	const heading = "# Written by fleet, which replaces this file when it is upgraded.\n"
	if err := private.Replace(h.Root+TrustFile, []byte(heading+strings.Join(entries, "")), 0o644); err != nil {
		return err
	}
	if !h.Running() || h.IgnoresTrustFiles() || h.hasLoaded(ctx, entries) {
		return nil
	}
	if err := h.Reload(ctx); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	for sleep.For(ctx, reloadPoll) {
		if h.hasLoaded(ctx, entries) {
			return nil
		}
	}
	return fmt.Errorf("fapolicyd has not loaded %s after %s", TrustFile, reloadTimeout)
}

// hasLoaded reports whether the daemon's database has all of the entries.
func (h Host) hasLoaded(ctx context.Context, entries []string) bool {
	// The database has tens of thousands of lines, such as "filedb /usr/bin/fleet SIZE SHA256".
	out, err := h.Run(ctx, "/bin/sh", "-c", `"$0" --dump-db | grep -F /fleet`, h.Root+controlProgram)
	if err != nil {
		return false
	}
	for _, entry := range entries {
		if !strings.Contains(string(out), " "+entry) {
			return false
		}
	}
	return true
}

// Distrust removes TrustFile, if it exists.
func (h Host) Distrust(ctx context.Context) error {
	err := os.Remove(h.Root + TrustFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil || !h.Running():
		return err
	}
	return h.Reload(ctx)
}

// Reload makes the running daemon read its sources of trust again. It does not wait for that.
func (h Host) Reload(ctx context.Context) error {
	_, err := h.Run(ctx, h.Root+controlProgram, "--update")
	return err
}
