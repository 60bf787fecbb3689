package service

import (
	"cmp"
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/system/config"
)

// LocalBinaries are the paths that precede ProgramPath on PATH.
var LocalBinaries = []string{"/usr/local/sbin/fleet", "/usr/local/bin/fleet"}

// ShadowingWarnings returns warnings if a different fleet binary precedes the service's binary on PATH,
// or if a service file that fleet wrote overrides the packaged one.
func ShadowingWarnings(ctx context.Context, m Manager) (all []fleet.Warning) {
	s, ok := m.(*systemd)
	if !ok || !s.exists(ProgramPath) {
		return nil
	}

	for _, path := range LocalBinaries {
		same, err := sameContent(s.path(path), s.path(ProgramPath))
		if err != nil {
			continue // usually there is no such file
		}
		if !same {
			all = append(all, s.otherBinaryWarning(ctx, path))
		}
	}

	// systemd prefers ownUnit, which is in /etc, to the service file of a package. It is safe to remove
	// only if fleet wrote it, and it does not select another configuration file.
	own, found, _ := s.readUnit() // an unreadable file is not found, and causes no warning
	hasDefaultUnit := found && own.ours && own.config == config.DefaultFile
	if hasDefaultUnit && s.packagedUnitPath() != "" {
		all = append(all, fleet.Warning{
			Message: ownUnit + " is from an earlier installation, and overrides the package's service file",
			Remedy:  "rm " + ownUnit + " && systemctl reenable fleet",
		})
	}
	return all
}

// otherBinaryWarning returns the warning for a binary at path that differs from the service's.
func (s *systemd) otherBinaryWarning(ctx context.Context, path string) fleet.Warning {
	shadow := program{path: s.path(path), run: s.run}
	shellVersion := shadow.installedVersion(ctx)
	serviceVersion := s.program().installedVersion(ctx)
	w := fleet.Warning{
		Message: fmt.Sprintf("your shell runs %s (%s), but the service runs a different binary, %s (%s)",
			path, cmp.Or(shellVersion, "unknown version"), ProgramPath, cmp.Or(serviceVersion, "unknown version")),
		Remedy: "to use the service's binary: rm " + path + " && hash -r",
	}

	// Also offer to install the other binary, unless that is a downgrade or a package owns the service.
	serviceIsNewer, _ := NewerVersion(serviceVersion, shellVersion) // false if either is unknown
	if !serviceIsNewer && s.packagedUnitPath() == "" {
		w.Remedy = "to upgrade the service: " + path + " agent --service; " + w.Remedy
	}
	return w
}
