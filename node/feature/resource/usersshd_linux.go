package resource

// Where sshd looks for a user's keys, and which files it accepts. The configuration is read
// directly: "sshd -T" is slow, and fails on a host where sshd has not started yet.

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

const maxIncludeDepth = 16 // as in sshd

// Which of the user's connections a line applies to.
const (
	matchNever = iota
	matchSometimes
	matchAlways
	matchGlobal // outside any Match block
)

// sshdConfig has the settings for one user.
type sshdConfig struct {
	user   string
	groups func() []string

	files       [matchGlobal + 1][]string // AuthorizedKeysFile
	personal    bool                      // files[matchAlways] is from a block for this user alone
	strictModes string
}

func readSSHDConfig(ctx context.Context, s *step, user string) (c *sshdConfig, err error) {
	c = &sshdConfig{user: user, groups: sync.OnceValue(func() []string {
		var out string
		out, err = s.read(ctx, "id", "-Gn", "--", user)
		return strings.Fields(out)
	})}
	text, missing := os.ReadFile(filepath.Join(accountDir, "ssh/sshd_config"))
	if missing != nil {
		text, _ = os.ReadFile(filepath.Join("/usr", accountDir, "ssh/sshd_config")) // SUSE's; without sshd, the defaults apply
	}
	c.parse(string(text), matchGlobal, 0)
	return c, err
}

func (c *sshdConfig) parse(text string, outer, depth int) {
	scope, personal := outer, false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		end := strings.IndexAny(line, " \t=")
		if end < 0 || line[0] == '#' {
			continue
		}
		var args []string
		for _, word := range quotedWords.FindAllString(strings.TrimLeft(line[end:], " \t="), -1) {
			if word[0] == '#' {
				break
			}
			args = append(args, strings.Trim(word, `"'`))
		}
		switch key := strings.ToLower(line[:end]); {
		case key == "match":
			args = strings.Fields(strings.ReplaceAll(strings.Join(args, " "), "=", " "))
			scope, personal = min(outer, c.match(args)), strings.EqualFold(strings.Join(args, " "), "user "+c.user)
		case key == "strictmodes":
			c.strictModes = cmp.Or(c.strictModes, strings.ToLower(strings.Join(args, "")))
		case key == "authorizedkeysfile" && c.files[matchAlways] == nil && (c.files[scope] == nil || scope == matchSometimes):
			c.files[scope] = append(c.files[scope], args...) // the first value that applies wins
			c.personal = personal && scope == matchAlways
		case key == "include" && depth < maxIncludeDepth:
			for _, pattern := range args {
				if !filepath.IsAbs(pattern) {
					pattern = filepath.Join(accountDir, "ssh", pattern)
				}
				paths, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
				for _, path := range paths {
					if text, err := os.ReadFile(path); err == nil && (filepath.Base(path)[0] != '.' || path == pattern) {
						c.parse(string(text), scope, depth+1)
					}
				}
			}
		}
	}
}

func (c *sshdConfig) match(criteria []string) int {
	scope := matchAlways
	for ; len(criteria) > 1; criteria = criteria[2:] { // "all" has no argument
		switch key := strings.ToLower(criteria[0]); {
		case key == "user" && !matchesPatterns(criteria[1], c.user), key == "group" && !matchesPatterns(criteria[1], c.groups()...):
			return matchNever
		case key != "user" && key != "group":
			scope = matchSometimes
		}
	}
	return scope
}

func matchesPatterns(list string, names ...string) (found bool) {
	for pattern := range strings.SplitSeq(list, ",") {
		pattern, negated := strings.CutPrefix(pattern, "!")
		if slices.ContainsFunc(names, func(name string) bool { ok, _ := filepath.Match(pattern, name); return ok }) {
			if found = !negated; negated {
				break
			}
		}
	}
	return found
}

// keyFiles returns the file to add keys to, if there is one, the user's other files, and the
// files that other accounts can use too.
func (c *sshdConfig) keyFiles(account []string) (primary string, others, shared []string) {
	always := []string{".ssh/authorized_keys", ".ssh/authorized_keys2"}
	for _, files := range [][]string{c.files[matchGlobal], c.files[matchAlways]} {
		if files != nil {
			always = files
		}
	}
	home := account[fieldHome]
	tokens := strings.NewReplacer("%%", "%", "%h", home, "%u", c.user, "%U", account[fieldID])
	for i, pattern := range slices.Concat(always, c.files[matchSometimes]) {
		if rest, ok := strings.CutPrefix(pattern, "~/"); ok && c.user == "root" { // sshd expands it as root
			pattern = rest
		} else if ok {
			pattern = "/root/" + rest
		}
		path := filepath.Clean(tokens.Replace(pattern))
		if !filepath.IsAbs(path) {
			path = filepath.Join(home, path)
		}
		switch {
		case strings.EqualFold(pattern, "none"), path == os.DevNull:
		case !filepath.IsAbs(pattern) || strings.Contains(strings.ReplaceAll(pattern, "%%", ""), "%") || i < len(always) && c.personal:
			if others = append(others, path); i < len(always) && (primary == "" || path == filepath.Join(home, ".ssh/authorized_keys")) {
				primary = path
			}
		default:
			shared = append(shared, path)
		}
	}
	return primary, slices.DeleteFunc(others, func(path string) bool { return path == primary }), shared
}

// checkAccess fails if sshd would refuse a file because of its owner or mode, or those of a
// directory up to the home directory.
func (c *sshdConfig) checkAccess(file, home string, uid int) error {
	strict, home := c.strictModes != "no", followLinks(home)
	for path := followLinks(file); ; path = filepath.Dir(path) {
		var st unix.Stat_t
		switch err := unix.Stat(path, &st); {
		case err != nil:
			return fmt.Errorf("%s: %w", path, err)
		case strict && st.Uid != 0 && int(st.Uid) != uid:
			return fmt.Errorf("%s belongs to user ID %d; change its owner", path, st.Uid)
		case strict && (st.Mode&0o002 != 0 || st.Mode&0o020 != 0 && !c.trustsGroup(fmt.Sprint(st.Gid))):
			return fmt.Errorf("other users can write to %s; restrict its mode", path)
		case uid != 0 && st.Mode&unix.S_IFMT == unix.S_IFDIR && (int(st.Uid) == uid && st.Mode&0o100 == 0 || int(st.Uid) != uid && st.Mode&0o011 == 0):
			return fmt.Errorf("the user cannot access %s; change its owner or mode", path)
		case path == home || path == "/":
			return nil
		}
	}
}

// trustsGroup reports whether a group may have write access. Debian's sshd allows that if the
// user is its only member.
func (c *sshdConfig) trustsGroup(gid string) bool {
	_, err1 := os.Stat(filepath.Join(accountDir, "debian_version"))
	group, err2 := localRecord("group", fieldID, gid)
	passwd, err3 := os.ReadFile(filepath.Join(accountDir, "passwd"))
	if cmp.Or(err1, err2, err3) != nil || group == nil {
		return false
	}
	members := strings.Fields(group[fieldMembers])
	for line := range strings.Lines(string(passwd)) {
		if account := findRecord(line, fieldGID, gid); account != nil {
			members = append(members, account[fieldName])
		}
	}
	return slices.Equal(slices.Compact(members), []string{c.user})
}
