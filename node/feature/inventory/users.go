package inventory

import (
	"strconv"
	"strings"
	"time"

	"fleet/node/spec/inventoryspec"
)

// users lists the local accounts. It omits those from a directory service, which are the same
// on all hosts and can be very numerous.
func (h host) users() ([]inventoryspec.User, error) {
	lines, err := h.lines("/etc/passwd")
	if err != nil {
		return nil, err
	}

	groups := h.groupsByMember()
	shadow := h.shadowEntries()

	var list []inventoryspec.User
	for _, line := range lines { // name:password:uid:gid:full name:home:shell
		f := strings.Split(line, ":")
		if len(f) < 7 {
			continue // a "+" entry for NIS
		}
		fullName, _, _ := strings.Cut(f[4], ",") // the other GECOS fields are room and phone numbers
		u := inventoryspec.User{
			Name:     f[0],
			UID:      inventoryspec.Number(f[2]),
			GID:      inventoryspec.Number(f[3]),
			FullName: fullName,
			Home:     f[5],
			Shell:    f[6],
			Groups:   strings.Join(groups[f[0]], ","),
		}

		password := f[1]
		inShadow := password == "x"
		if entry, ok := shadow[u.Name]; ok && inShadow {
			password = entry.hash
			u.PasswordChanged = entry.changed
			u.Expires = entry.expires
		}
		u.Password = passwordStatus(password)
		list = append(list, u)
	}
	return list, nil
}

// groupsByMember returns the supplementary groups of each user, or nil if they cannot be read.
func (h host) groupsByMember() map[string][]string {
	lines, err := h.lines("/etc/group")
	if err != nil {
		return nil
	}

	groups := map[string][]string{}
	for _, line := range lines { // name:password:number:members
		f := strings.Split(line, ":")
		if len(f) < 4 {
			continue
		}
		group, members := f[0], f[3]
		for member := range strings.SplitSeq(members, ",") {
			groups[member] = append(groups[member], group)
		}
	}
	return groups
}

type shadowEntry struct {
	hash             string
	changed, expires time.Time
}

// shadowEntries returns the entries of /etc/shadow by user, or nil if it cannot be read. Only root can.
func (h host) shadowEntries() map[string]shadowEntry {
	lines, err := h.lines("/etc/shadow")
	if err != nil {
		return nil
	}

	entries := map[string]shadowEntry{}
	for _, line := range lines { // name:hash:changed:min:max:warn:inactive:expires:
		f := strings.Split(line, ":")
		if len(f) < 8 {
			continue
		}
		entries[f[0]] = shadowEntry{hash: f[1], changed: parseShadowDate(f[2]), expires: parseShadowDate(f[7])}
	}
	return entries
}

// passwordStatus classifies a password field without revealing the hash.
func passwordStatus(field string) string {
	switch {
	case field == "x":
		return "" // the hash is in /etc/shadow, which this process cannot read
	case field == "":
		return "none"
	case field[0] == '!' || field[0] == '*':
		return "locked"
	}
	return "set"
}

// parseShadowDate parses a date from /etc/shadow, in days since 1970.
func parseShadowDate(days string) time.Time {
	n, err := strconv.ParseInt(days, 10, 32)
	if err != nil || n <= 0 {
		return time.Time{}
	}
	return time.Unix(n*24*3600, 0)
}

// names maps the numeric IDs in a passwd or group file to names.
func (h host) names(file string) map[string]string {
	names := map[string]string{}
	if lines, err := h.lines(file); err == nil {
		for _, line := range lines {
			if f := strings.Split(line, ":"); len(f) > 2 && names[f[2]] == "" {
				names[f[2]] = f[0]
			}
		}
	}
	return names
}
