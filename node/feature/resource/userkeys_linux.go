package resource

// A user's SSH authorized keys.

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

const maxKeysFile = 4 << 20 // bytes

// keyOf returns the fingerprint of the key in a line of authorized_keys; "" if it has none.
func keyOf(line string) string {
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
	if err != nil {
		return ""
	}
	return ssh.FingerprintSHA256(key)
}

func isComment(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// parseKeys returns one line per key. A value can have several lines.
func parseKeys(values []string) (keys []string, err error) {
	for _, line := range strings.FieldsFunc(strings.Join(values, "\n"), func(c rune) bool { return c == '\n' || c == '\r' }) {
		switch line = strings.TrimSpace(strings.TrimPrefix(line, "\ufeff")); {
		case isComment(line), slices.Contains(keys, line):
		case keyOf(line) == "": // keep the line out of the error: it may be a private key
			return nil, fmt.Errorf("input authorizedKeys: key %d is not an SSH public key, such as ssh-ed25519 AAAA... COMMENT", len(keys)+1)
		default:
			keys = append(keys, line)
		}
	}
	return keys, nil
}

// mergeKeys returns the new content of authorized_keys. A line that has a wanted key with other
// options is replaced.
func mergeKeys(old string, keys []string, exclusive bool) (content string, added, removed int) {
	wanted, found := map[string]bool{}, map[string]bool{}
	for _, key := range keys {
		wanted[keyOf(key)] = true
	}
	var b strings.Builder
	for line := range strings.Lines(old) {
		if text := strings.TrimSpace(line); slices.Contains(keys, text) {
			found[text] = true
		} else if !isComment(text) && (exclusive || wanted[keyOf(text)]) {
			removed++
			continue
		}
		b.WriteString(strings.TrimSuffix(line, "\n") + "\n")
	}
	for _, key := range keys {
		if !found[key] {
			added++
			b.WriteString(key + "\n")
		}
	}
	return b.String(), added, removed
}

// openUserEntry opens a user's file or directory of a kind. It must be theirs or readable by
// everyone, because sshd reads it as the user.
func openUserEntry(path string, kind uint32, uid int) (*entry, error) {
	e, err := openEntry(path, false)
	switch {
	case err != nil || e.kind() == 0:
		return e, err
	case e.kind() != kind:
		err = fmt.Errorf("%s is %s, not %s", path, kindName(e.kind()), kindName(kind))
	case int(e.stat.Uid) != uid && e.stat.Mode&0o004 == 0:
		err = fmt.Errorf("%s belongs to user ID %d, so sshd cannot read it", path, e.stat.Uid)
	default:
		err = e.checkLinks()
	}
	if err != nil {
		e.close()
		return nil, err
	}
	return e, nil
}

func (u *userSpec) ensureKeys(s *step, account []string) error {
	if len(u.keys) == 0 && !u.exclusive {
		return nil
	}
	uid, validUser := parseID(account[fieldID])
	gid, validGroup := parseID(account[fieldGID])
	if !validUser || !validGroup || !filepath.IsAbs(account[fieldHome]) {
		return fmt.Errorf("%s has an invalid ID or home directory", s.subject)
	}
	path := filepath.Join(account[fieldHome], ".ssh", "authorized_keys")
	dir, err := openUserEntry(filepath.Dir(path), unix.S_IFDIR, uid)
	if errors.Is(err, fs.ErrNotExist) {
		if len(u.keys) == 0 {
			return nil
		}
		return s.change("add SSH keys", func() error { return fmt.Errorf("the home directory %s does not exist", account[fieldHome]) })
	} else if err != nil {
		return err
	}
	defer dir.close()
	if dir.kind() == 0 {
		if len(u.keys) == 0 {
			return nil
		}
		if err := s.change("create "+dir.path, func() error { return dir.mkdir(permissions{uid, gid, 0o700}) }); err != nil || dir.kind() == 0 {
			return err
		}
	}
	e, err := openUserEntry(path, unix.S_IFREG, uid)
	if err != nil {
		return err
	}
	defer e.close()
	var old []byte
	p := permissions{uid, gid, 0o600}
	if e.kind() != 0 {
		if e.stat.Size > maxKeysFile {
			return fmt.Errorf("%s exceeds %d bytes", path, maxKeysFile)
		}
		if old, err = e.content(maxKeysFile); err != nil {
			return err
		}
		p = e.permissions()
		p.mode &= 0o644 // sshd ignores a file that others can write to
	}
	content, added, removed := mergeKeys(string(old), u.keys, u.exclusive)
	what := fmt.Sprintf("SSH keys: add %d, remove %d", added, removed)
	if added+removed == 0 {
		if e.kind() == 0 || e.stat.Mode&0o022 == 0 {
			return nil
		}
		what = "restrict the mode of " + path
	}
	return s.change(what, func() error { return e.write([]byte(content), p, nil) })
}
