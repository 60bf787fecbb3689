package targets

import (
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// earlyVersion matches what earlier releases report: a commit, "unversioned", or a number that the builder set.
var earlyVersion = lazyregexp.New(`^([0-9a-f]{7,40}(-dirty)?|unversioned|v?0\.[0-3]\..*)$`)

// Before040 reports whether a host is known to run a release before 0.4.0.
func Before040(n fleet.NodeView) bool { return earlyVersion.MatchString(n.AgentVersion) }
