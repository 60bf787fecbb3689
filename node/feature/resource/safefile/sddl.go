package safefile

// Which Windows security descriptors are private. They are handled as SDDL, which does not depend
// on the system's language.
//
// In SDDL, O:BAD:P(A;;FA;;;SY) means that the owner (O:) is Administrators (BA), and that the access
// list (D:) is protected from inheritance (P). Its one entry allows (A) full access (FA) to SYSTEM (SY).
// An account is such a two-letter alias, or a security identifier (SID) like S-1-5-80-0.

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

var (
	// sddlParts captures the owner and the ACL's entries in a descriptor such as
	// O:BAG:SYD:PAI(A;;FA;;;SY)(A;;FR;;;BU). It skips the group and the flags.
	sddlParts = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^O:([A-Z]{2}|S[-0-9]+)(?:G:(?:[A-Z]{2}|S[-0-9]+))?D:(?:P|AI|AR)*((?:\([-\w;]*\))*)(?:S:\w*)?$`)
	})

	// sddlEntry splits an entry such as (A;OICIID;FA;;;SY) into its kind (allow or deny), its
	// inheritance flags other than ID, its rights with the semicolons around them, and its account.
	sddlEntry = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\(([AD]);((?:OI|CI|NP|IO)*)(?:ID)?(;\w*;;;)([-\w]+)\)$`)
	})
)

// privilegedSID reports whether an account is the agent's, an administrator's or a service's.
func privilegedSID(sid, agent string) bool {
	serviceAccount := strings.HasPrefix(sid, "S-1-5-80-") && sid != "S-1-5-80-0" // NT SERVICE\NAME, but not all services
	appPool := strings.HasPrefix(sid, "S-1-5-82-")                               // IIS APPPOOL\NAME

	// The aliases are SYSTEM, Administrators, the local Administrator, Domain Admins,
	// LocalService and NetworkService.
	return serviceAccount || appPool || slices.Contains([]string{agent, "SY", "BA", "LA", "DA", "LS", "NS"}, sid)
}

// privateEntry returns an access control entry without its "inherited" flag. It returns false if
// the entry cannot be parsed, or grants access to ordinary users.
func privateEntry(entry, agent string) (string, bool) {
	m := sddlEntry().FindStringSubmatch(entry)
	if m == nil {
		return "", false
	}
	kind, flags, rights, sid := m[1], m[2], m[3], m[4]

	denies := kind == "D"
	forOwner := sid == "CO" || sid == "OW" // CREATOR OWNER and OWNER RIGHTS
	if !denies && !forOwner && !privilegedSID(sid, agent) {
		return "", false
	}
	return "(" + kind + ";" + flags + rights + sid + ")", true
}

// privateSDDL returns the security descriptor old with inheritance disabled, and without the
// entries that grant access to ordinary users. wasPrivate is true if there were no such
// entries. If old cannot be parsed or its owner is an ordinary user, none of it is kept.
func privateSDDL(old, agent string, directory bool) (sddl string, wasPrivate bool) {
	owner, entries, wasPrivate := privateParts(old, agent)
	if !wasPrivate {
		entries = addFullAccess(entries, agent, directory)
	}
	return "O:" + owner + "D:P" + entries, wasPrivate
}

// privateParts returns the owner and the entries that a private descriptor can keep from old, and
// whether that is all of them. If the owner cannot be kept, the agent becomes the owner.
func privateParts(old, agent string) (owner, entries string, keptAll bool) {
	m := sddlParts().FindStringSubmatch(old)
	if m == nil {
		return agent, "", false
	}
	owner, oldEntries := m[1], m[2]
	if !privilegedSID(owner, agent) {
		return agent, "", false
	}

	keptAll = true
	for entry := range strings.SplitAfterSeq(oldEntries, ")") {
		if kept, ok := privateEntry(entry, agent); ok {
			entries += kept
		} else if entry != "" { // the split ends with an empty string
			keptAll = false
		}
	}
	return owner, entries, keptAll
}

// addFullAccess appends any missing entries that give SYSTEM, Administrators and the agent full access.
func addFullAccess(entries, agent string, directory bool) string {
	inherit := ""
	if directory {
		inherit = "OICI" // files and subdirectories inherit the entry
	}
	for _, sid := range []string{"SY", "BA", agent} {
		entry := "(A;" + inherit + ";FA;;;" + sid + ")"
		if !strings.Contains(entries, entry) {
			entries += entry
		}
	}
	return entries
}
