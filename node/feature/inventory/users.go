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

	groups := map[string][]string{} // by member
	if all, err := h.lines("/etc/group"); err == nil {
		for _, line := range all { // name:password:number:members
			if f := strings.Split(line, ":"); len(f) > 3 {
				for name := range strings.SplitSeq(f[3], ",") {
					groups[name] = append(groups[name], f[0])
				}
			}
		}
	}

	shadow := map[string][]string{}                     // fields by user
	if all, err := h.lines("/etc/shadow"); err == nil { // readable only by root
		for _, line := range all { // name:hash:changed:...:expires:
			if f := strings.Split(line, ":"); len(f) > 7 {
				shadow[f[0]] = f
			}
		}
	}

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

		secret := f[1]
		if s := shadow[f[0]]; s != nil && secret == "x" {
			secret = s[1]
			u.PasswordChanged, u.Expires = parseShadowDate(s[2]), parseShadowDate(s[7])
		}
		u.Password = passwordStatus(secret)
		list = append(list, u)
	}
	return list, nil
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
