package resource

// Which Windows security descriptors are private. They are handled as SDDL, which does not depend
// on the system's language.

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

var (
	sddlParts = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^O:([A-Z]{2}|S[-0-9]+)(?:G:(?:[A-Z]{2}|S[-0-9]+))?D:(?:P|AI|AR)*((?:\([-\w;]*\))*)(?:S:\w*)?$`)
	})
	sddlEntry = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\(([AD]);((?:OI|CI|NP|IO)*)(?:ID)?(;\w*;;;)([-\w]+)\)$`)
	})
)

// privilegedSID reports whether an account is the agent's, an administrator's or a service's.
func privilegedSID(sid, agent string) bool {
	return slices.Contains([]string{agent, "SY", "BA", "LA", "DA", "LS", "NS"}, sid) ||
		strings.HasPrefix(sid, "S-1-5-80-") && sid != "S-1-5-80-0" || // NT SERVICE\NAME, but not all services
		strings.HasPrefix(sid, "S-1-5-82-") // IIS APPPOOL\NAME
}

// privateSDDL returns the security descriptor old with inheritance disabled, and without the
// entries that grant access to ordinary users. The bool result is true if there were no such
// entries. If old cannot be parsed or its owner is an ordinary user, none of it is kept.
func privateSDDL(old, agent string, directory bool) (sddl string, already bool) {
	owner, entries := agent, ""
	if m := sddlParts().FindStringSubmatch(old); m != nil && privilegedSID(m[1], agent) {
		owner, already = m[1], true
		for entry := range strings.SplitAfterSeq(m[2], ")") {
			if e := sddlEntry().FindStringSubmatch(entry); e != nil && (e[1] == "D" || e[4] == "CO" || e[4] == "OW" || privilegedSID(e[4], agent)) {
				entries += "(" + e[1] + ";" + e[2] + e[3] + e[4] + ")"
			} else if entry != "" {
				already = false
			}
		}
	}
	inherit := ""
	if directory {
		inherit = "OICI"
	}
	for _, sid := range []string{"SY", "BA", agent} {
		if entry := "(A;" + inherit + ";FA;;;" + sid + ")"; !already && !strings.Contains(entries, entry) {
			entries += entry
		}
	}
	return "O:" + owner + "D:P" + entries, already
}
