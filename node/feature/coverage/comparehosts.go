package coverage

// This file previews which hosts a change takes from a piece of unattended work, such as a
// maintenance window, or adds to it. The work has one or more parts, each with its own targets, and
// runs with the permissions of its owner. Reach classifies a host as:
//
//   - Unmatched: it is not among the targets.
//   - Covered: it is a target, and the owner's roles include it.
//   - LeftOut: it is a target, but outside those roles.
//   - Dropped: the same, but the work covered it earlier.
//
// In the formats for comparison.report, the first operand is implicit. It names the work, as in
// "window nightly".

import (
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
)

// compareHosts reports the hosts that work loses or gains. It returns true if the work loses some
// because they are outside its owner's roles.
func (c *comparison) compareHosts() (lostToRoles bool) {
	if c.old.Parts == nil || c.old.Stopped != "" || c.changed.Parts == nil {
		return false
	}
	c.compareParts()

	hosts := c.hostChanges()
	c.reportLost(hosts.outside, c.changed.remedy, c.after.outsideRolesReason(c.changed, hosts.outside))
	c.reportLost(hosts.unmatched, noRemedy, "no longer among its targets")
	if c.hasTargets() {
		c.reportLost(hosts.removed, noRemedy, "removed from the fleet")
		c.reportGained(hosts.gained)
	}
	return hosts.outside != nil
}

// hasTargets reports whether the work selects its hosts. A notification does not: it covers every
// host that its owner may read.
func (c *comparison) hasTargets() bool { return c.old.Type.Name != fleet.NotificationType }

func (c *comparison) reportLost(hosts []*fleet.Node, remedy, reason string) {
	if hosts != nil {
		c.report(fleet.EffectNarrows, remedy, "takes %[2]s out of %[1]s: %[3]s", c.sees.describe(hosts, maxNames), reason)
	}
}

func (c *comparison) reportGained(hosts []*fleet.Node) {
	if hosts != nil {
		names := c.sees.describe(hosts, maxNames)
		c.report(fleet.EffectWarns, noRemedy, "gives %s to %s, and extends it to %s", c.changed.Owner, names)
	}
}

// hostChanges groups the hosts that a change takes from work, or adds to it.
type hostChanges struct {
	outside   []*fleet.Node // outside the roles of the owner
	unmatched []*fleet.Node // no longer among the targets
	removed   []*fleet.Node // removed from the fleet
	gained    []*fleet.Node // newly covered under a new owner
}

func (c *comparison) hostChanges() (hosts hostChanges) {
	newOwner := c.changed.Owner != c.old.Owner

	for _, n := range c.before.nodes {
		was := c.old.Parts.Reach(n)
		current := c.after.store.Node(n.ID)
		if current == nil {
			if was == engine.Covered {
				hosts.removed = append(hosts.removed, n)
			}
			continue
		}
		if was != engine.Covered && !newOwner {
			continue // the work cannot lose this host, and gains are reported only for a new owner
		}

		switch now := c.changed.Parts.Reach(current); {
		case now == engine.Covered:
			// Restoring a dropped host does not extend the work.
			if was != engine.Covered && was != engine.Dropped {
				hosts.gained = append(hosts.gained, n)
			}
		case was == engine.Covered && now == engine.Unmatched && c.hasTargets():
			hosts.unmatched = append(hosts.unmatched, n)
		case was == engine.Covered:
			hosts.outside = append(hosts.outside, n)
		case was == engine.Dropped: // the new owner does not restore it
			hosts.outside = append(hosts.outside, n)
		}
	}
	return hosts
}

// compareParts reports the hosts that one part loses, although the work as a whole still covers them.
func (c *comparison) compareParts() {
	if len(c.changed.Parts) == 1 {
		return // a single part loses the same hosts as the whole work
	}
	for _, old := range c.old.Parts {
		i := slices.IndexFunc(c.changed.Parts, func(p engine.Part) bool { return p.Name == old.Name })
		if i < 0 {
			continue // the part was removed
		}
		if lost := c.hostsLostByPart(old, c.changed.Parts[i]); lost != nil {
			names := c.sees.describe(lost, maxNames)
			c.report(fleet.EffectNarrows, noRemedy, "takes %[2]s out of %[3]s of %[1]s: no longer among its targets", names, old.Name)
		}
	}
}

// hostsLostByPart returns the hosts that a part no longer matches, and that another part covers.
func (c *comparison) hostsLostByPart(old, changed engine.Part) (lost []*fleet.Node) {
	for _, n := range c.before.nodes {
		current := c.after.store.Node(n.ID)
		if current == nil || old.Reach(n) != engine.Covered {
			continue
		}
		if changed.Reach(current) == engine.Unmatched && c.changed.Parts.Reach(current) == engine.Covered {
			lost = append(lost, n)
		}
	}
	return lost
}
