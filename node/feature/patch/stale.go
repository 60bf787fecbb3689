package patch

import (
	"context"
	"time"

	"fleet/node/fleet"
)

// packageWatch tells whether a stored report still describes the host. Only the
// inventory's collector uses it, one call at a time.
type packageWatch struct {
	*tools
	stamp, digest string // identify the package database when it was last read
}

// stale is why the last report is out of date, or "". The packages are listed again only
// if stamp has changed.
func (p *packageWatch) stale(ctx context.Context, s *Saved, stamp string, now time.Time) string {
	const remedy = "; run fleet patch scan"
	approved := "" // returned only if no other reason applies
	if !s.Due.IsZero() && now.After(s.Due) {
		approved = fleet.ReasonNewlyApproved + s.Due.Format(time.DateOnly) + remedy
	}

	ranOldCode := len(s.Last.Reboot) > 0 || len(s.Last.Restart) > 0
	switch {
	case s.Last.Product == "" || s.Last.Legacy():
		return ""
	case s.Last.Snapshot.expired(now) != "":
		return s.Last.Snapshot.expired(now)
	case ranOldCode && p.booted().After(s.Last.Ended):
		return "the host has rebooted since the scan" + remedy
	case p.windows != nil && p.windows.build != s.Packages:
		return "the Windows build has changed since the scan" + remedy
	case p.windows != nil: // on Windows, listing the installed updates would require a full scan
		return approved
	}

	if stamp != p.stamp || stamp == "" {
		m, _, err := managerOf(p.tools)
		var packages []pkg
		if err == nil {
			packages, err = m.installed(ctx)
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
