package patch

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// packageWatch tells whether a stored report still describes the host. Only the
// inventory's collector uses it, one call at a time.
type packageWatch struct {
	tools         *pkgtool.Tools
	stamp, digest string // identify the package database when it was last read
}

// staleReason is why the last report is out of date, or "". The packages are listed again only
// if stamp has changed.
func (p *packageWatch) staleReason(ctx context.Context, s *Saved, stamp string, now time.Time) string {
	const remedy = "; run fleet patch scan"
	approved := "" // returned only if no other reason applies
	if !s.Due.IsZero() && now.After(s.Due) {
		approved = fleet.ReasonNewlyApproved + s.Due.Format(time.DateOnly) + remedy
	}

	ranOldCode := len(s.Last.Reboot) > 0 || len(s.Last.Restart) > 0
	switch {
	case s.Last.Product == "" || s.Last.Legacy():
		return ""
	case s.Last.Snapshot.Expired(now) != "":
		return s.Last.Snapshot.Expired(now)
	case ranOldCode && p.tools.Booted().After(s.Last.Ended):
		return "the host has rebooted since the scan" + remedy
	case p.tools.Windows != nil && p.tools.Windows.Build != s.Packages:
		return "the Windows build has changed since the scan" + remedy
	case p.tools.Windows != nil: // on Windows, listing the installed updates would require a full scan
		return approved
	}

	if stamp != p.stamp || stamp == "" {
		m, _, err := pkgmanager.Open(p.tools)
		var packages []patchspec.Package
		if err == nil {
			packages, err = m.Installed(ctx)
		}
		if err != nil {
			return "cannot list the installed packages: " + err.Error()
		}
		p.stamp = stamp
		p.digest = digest(packages)
	}
	if p.digest != s.Packages {
		return "packages have changed since the scan" + remedy
	}
	return approved
}
