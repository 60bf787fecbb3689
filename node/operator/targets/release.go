package targets

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// earlyVersion matches what earlier releases report: a commit, "unversioned", or a number that the builder set.
var earlyVersion = lazyregexp.New(`^([0-9a-f]{7,40}(-dirty)?|unversioned|v?0\.[0-3]\..*)$`)

// Before040 reports whether a host is known to run a release before 0.4.0.
func Before040(n fleet.NodeView) bool { return earlyVersion.MatchString(n.AgentVersion) }

// Before050 reports whether a host is known to run a release before 0.5.0.
func Before050(n fleet.NodeView) bool {
	return Before040(n) || strings.HasPrefix(strings.TrimPrefix(n.AgentVersion, "v"), "0.4.")
}

// Before060 reports whether a host is known to run a release before 0.6.0.
func Before060(n fleet.NodeView) bool {
	return Before050(n) || strings.HasPrefix(strings.TrimPrefix(n.AgentVersion, "v"), "0.5.")
}
