package accounts

// Where sshd looks for a user's keys, and which files it accepts. The configuration is read
// directly: "sshd -T" is slow, and fails on a host where sshd has not started yet.
//
// A setting can be global, or in a Match block that applies to some connections. For the user alice:
//
//	AuthorizedKeysFile .ssh/authorized_keys  # matchGlobal
//	Match Address 10.0.0.0/8
//	    AuthorizedKeysFile /etc/ssh/internal # matchSometimes
//	Match User bob
//	    AuthorizedKeysFile /etc/ssh/bob      # matchNever
//	Match User alice
//	    AuthorizedKeysFile /etc/ssh/alice    # matchAlways, and personal
//
// sshd uses the value of the first block that matches, or else the first global one.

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

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/safefile"
	"fleet/node/lib/lazyregexp"
)

const maxIncludeDepth = 16 // as in sshd

// Which of the user's connections a line applies to. The order is from narrow to wide, so the
// scope of a nested block is the minimum of its own and the outer one.
const (
	matchNever = iota
	matchSometimes
	matchAlways
	matchGlobal // outside any Match block
)

// sshdConfig has the settings for one user.
type sshdConfig struct {
	db     Database
	user   string
	groups func() []string

	files       [matchGlobal + 1][]string // AuthorizedKeysFile, by scope
	personal    bool                      // files[matchAlways] is from a block for this user alone
	strictModes string
}

// readSSHDConfig returns the settings of sshd that apply to a user.
func (db Database) readSSHDConfig(ctx context.Context, s *converge.Step, user string) (*sshdConfig, error) {
	c := &sshdConfig{db: db, user: user}

	// Only "Match Group" needs the groups, so parse looks them up on demand.
	var groupsErr error
	c.groups = sync.OnceValue(func() []string {
		out, err := s.Read(ctx, "id", "-Gn", "--", user)
		groupsErr = err
		return strings.Fields(out)
	})

	text, err := os.ReadFile(filepath.Join(db.Dir, "ssh/sshd_config"))
	if err != nil {
		text, _ = os.ReadFile(filepath.Join("/usr", db.Dir, "ssh/sshd_config")) // SUSE's; without sshd, the defaults apply
	}
	c.parse(string(text), matchGlobal, 0)
	return c, groupsErr
}

// parse reads one file. For an included file, outer is the scope of the Include line.
func (c *sshdConfig) parse(text string, outer, depth int) {
	scope := outer
	personal := false // the current block is exactly "Match User NAME", for this user
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		end := strings.IndexAny(line, " \t=")
		if end < 0 || line[0] == '#' {
			continue
		}
		args := sshdArguments(line[end:])

		switch strings.ToLower(line[:end]) {
		case "match":
			// "Match User=alice" and "Match User alice" both become {"User", "alice"}.
			criteria := strings.Fields(strings.ReplaceAll(strings.Join(args, " "), "=", " "))
			scope = min(outer, c.match(criteria))
			personal = strings.EqualFold(strings.Join(criteria, " "), "user "+c.user)
		case "strictmodes":
			c.strictModes = cmp.Or(c.strictModes, strings.ToLower(strings.Join(args, "")))
		case "authorizedkeysfile":
			c.addKeysSetting(args, scope, personal)
		case "include":
			if depth < maxIncludeDepth {
				c.include(args, scope, depth+1)
			}
		}
	}
}

// addKeysSetting records the files of an AuthorizedKeysFile line, unless an earlier line overrides it.
func (c *sshdConfig) addKeysSetting(files []string, scope int, personal bool) {
	if c.files[matchAlways] != nil {
		return // an earlier block decides for all remaining connections
	}

	// The first line of a scope wins. But each conditional block can be the first to match some
	// connection, so the files of all of them count.
	if c.files[scope] != nil && scope != matchSometimes {
		return
	}
	c.files[scope] = append(c.files[scope], files...)
	c.personal = personal && scope == matchAlways
}

// sshdWord matches one argument. Double quotes protect spaces.
var sshdWord = lazyregexp.New(`(?:"(?:\\.|[^"\\])*"|\S)+`)

// sshdArguments splits the text after a keyword into words, up to a comment.
func sshdArguments(text string) []string {
	var args []string
	for _, word := range sshdWord.FindAllString(strings.TrimLeft(text, " \t="), -1) {
		if word[0] == '#' {
			break
		}
		args = append(args, strings.Trim(word, `"'`))
	}
	return args
}

// include parses the files that an Include line names.
func (c *sshdConfig) include(patterns []string, scope, depth int) {
	for _, pattern := range patterns {
		if !filepath.IsAbs(pattern) {
			pattern = filepath.Join(c.db.Dir, "ssh", pattern)
		}
		paths, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
		for _, path := range paths {
			// Unlike Go's wildcards, those of glob(3) do not match a leading dot.
			hidden := filepath.Base(path)[0] == '.' && path != pattern
			if text, err := os.ReadFile(path); err == nil && !hidden {
				c.parse(string(text), scope, depth)
			}
		}
	}
}

// match returns the scope of a Match block. criteria has pairs of a keyword and its patterns.
func (c *sshdConfig) match(criteria []string) int {
	scope := matchAlways
	for ; len(criteria) > 1; criteria = criteria[2:] { // "all" has no argument
		switch strings.ToLower(criteria[0]) {
		case "user":
			if !matchesPatterns(criteria[1], c.user) {
				return matchNever
			}
		case "group":
			if !matchesPatterns(criteria[1], c.groups()...) {
				return matchNever
			}
		default: // such as Address, which depends on the connection
			scope = matchSometimes
		}
	}
	return scope
}

// matchesPatterns reports whether one of names matches a list such as "dev*,!devops". A match of a
// negated pattern overrides all others.
func matchesPatterns(list string, names ...string) (found bool) {
	for pattern := range strings.SplitSeq(list, ",") {
		pattern, negated := strings.CutPrefix(pattern, "!")
		matches := slices.ContainsFunc(names, func(name string) bool {
			ok, _ := filepath.Match(pattern, name)
			return ok
		})
		if !matches {
			continue
		}
		if negated {
			return false
		}
		found = true
	}
	return found
}

// alwaysReadFiles returns the patterns of AuthorizedKeysFile that do not depend on the connection.
// A Match block overrides the global setting, which overrides sshd's default.
func (c *sshdConfig) alwaysReadFiles() []string {
	switch {
	case c.files[matchAlways] != nil:
		return c.files[matchAlways]
	case c.files[matchGlobal] != nil:
		return c.files[matchGlobal]
	}
	return []string{".ssh/authorized_keys", ".ssh/authorized_keys2"}
}

// expandTilde resolves a leading "~/". sshd expands it as root, whoever logs in.
func (c *sshdConfig) expandTilde(pattern string) string {
	rest, ok := strings.CutPrefix(pattern, "~/")
	if !ok {
		return pattern
	}
	if c.user == "root" {
		return rest // relative to the user's home directory
	}
	return "/root/" + rest
}

// keyFiles returns the file to add keys to, if there is one, the user's other files, and the
// files that other accounts can use too.
func (c *sshdConfig) keyFiles(account []string) (primary string, others, shared []string) {
	always := c.alwaysReadFiles()
	home := account[fieldHome]
	tokens := strings.NewReplacer("%%", "%", "%h", home, "%u", c.user, "%U", account[fieldID])
	for i, pattern := range slices.Concat(always, c.files[matchSometimes]) {
		pattern = c.expandTilde(pattern)
		path := filepath.Clean(tokens.Replace(pattern))
		if !filepath.IsAbs(path) {
			path = filepath.Join(home, path)
		}
		if strings.EqualFold(pattern, "none") || path == os.DevNull {
			continue
		}

		// A file is the user's own if its path is relative to their home directory, has a token such
		// as %u, or is set for this user alone.
		alwaysRead := i < len(always)
		hasToken := strings.Contains(strings.ReplaceAll(pattern, "%%", ""), "%")
		perUser := !filepath.IsAbs(pattern) || hasToken || (alwaysRead && c.personal)
		if !perUser {
			shared = append(shared, path)
			continue
		}

		// The primary file is the default one if it is always read, or else the first that is.
		others = append(others, path)
		isDefault := path == filepath.Join(home, ".ssh/authorized_keys")
		if alwaysRead && (primary == "" || isDefault) {
			primary = path
		}
	}

	others = slices.DeleteFunc(others, func(path string) bool { return path == primary })
	return primary, others, shared
}

// checkAccess fails if sshd would refuse a file because of its owner or mode, or those of a
// directory up to the home directory.
func (c *sshdConfig) checkAccess(file, home string, uid int) error {
	strict := c.strictModes != "no"
	home = safefile.FollowLinks(home)
	for path := safefile.FollowLinks(file); ; path = filepath.Dir(path) {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}

		switch {
		case strict && st.Uid != 0 && int(st.Uid) != uid:
			return fmt.Errorf("%s belongs to user ID %d; change its owner", path, st.Uid)
		case strict && c.othersCanWrite(&st):
			return fmt.Errorf("other users can write to %s; restrict its mode", path)
		case deniesEntry(&st, uid):
			return fmt.Errorf("the user cannot access %s; change its owner or mode", path)
		case path == home || path == "/":
			return nil
		}
	}
}

func (c *sshdConfig) othersCanWrite(st *unix.Stat_t) bool {
	if st.Mode&unix.S_IWOTH != 0 {
		return true
	}
	return st.Mode&unix.S_IWGRP != 0 && !c.trustsGroup(fmt.Sprint(st.Gid))
}

// deniesEntry reports whether st is a directory that the user cannot enter, whatever their groups.
func deniesEntry(st *unix.Stat_t, uid int) bool {
	if uid == 0 || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return false
	}
	if int(st.Uid) == uid {
		return st.Mode&unix.S_IXUSR == 0
	}
	return st.Mode&(unix.S_IXGRP|unix.S_IXOTH) == 0
}

// trustsGroup reports whether a group may have write access. Debian's sshd allows that if the
// user is its only member.
func (c *sshdConfig) trustsGroup(gid string) bool {
	if _, err := os.Stat(filepath.Join(c.db.Dir, "debian_version")); err != nil {
		return false
	}
	group, err := c.db.localRecord("group", fieldID, gid)
	if err != nil || group == nil {
		return false
	}
	passwd, err := os.ReadFile(filepath.Join(c.db.Dir, "passwd"))
	if err != nil {
		return false
	}

	// The group's record omits the accounts that have it as their primary group.
	members := strings.Fields(group[fieldMembers])
	for line := range strings.Lines(string(passwd)) {
		if account := findRecord(line, fieldGID, gid); account != nil {
			members = append(members, account[fieldName])
		}
	}
	return slices.Equal(slices.Compact(members), []string{c.user})
}
