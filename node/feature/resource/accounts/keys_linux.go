package accounts

// A user's SSH authorized keys.
//
// sshd can read a user's keys from several files. The wanted keys are added to one of them, the
// primary file. Unwanted keys would work from any of them, so they are removed from the user's other
// files too. A file that several accounts share is never edited.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/safefile"
)

const maxKeysFile = 4 << 20 // bytes

// kindAbsent is the result of safefile.Entry.Kind for a path that does not exist.
const kindAbsent = 0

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

// mergeKeys returns the new content of authorized_keys. A line that has a wanted key with other
// options is replaced. If exclusive is set, all other keys are removed. The added keys come last,
// one on each line.
func mergeKeys(old string, keys []string, exclusive bool) (content string, added, removed int) {
	kept, missing, removed := filterKeys(old, keys, exclusive)

	var b strings.Builder
	b.WriteString(kept)
	for _, key := range missing {
		b.WriteString(key + "\n")
	}
	return b.String(), len(missing), removed
}

// filterKeys returns old without the lines that mergeKeys removes or replaces, and the wanted keys
// that are not among the remaining lines.
func filterKeys(old string, keys []string, exclusive bool) (kept string, missing []string, removed int) {
	wanted := map[string]bool{} // by fingerprint
	for _, key := range keys {
		wanted[keyOf(key)] = true
	}

	found := map[string]bool{} // by line
	var b strings.Builder
	for line := range strings.Lines(old) {
		text := strings.TrimSpace(line)
		if slices.Contains(keys, text) {
			found[text] = true
		} else if !isComment(text) && (exclusive || wanted[keyOf(text)]) {
			removed++
			continue
		}
		b.WriteString(strings.TrimSuffix(line, "\n") + "\n")
	}

	for _, key := range keys {
		if !found[key] {
			missing = append(missing, key)
		}
	}
	return b.String(), missing, removed
}

// openUserEntry opens a user's file or directory of a kind. It must be theirs or readable by
// everyone, because sshd reads it as the user.
func openUserEntry(path string, kind uint32, uid int) (*safefile.Entry, error) {
	const createParents = false
	e, err := safefile.Open(path, createParents)
	if err != nil {
		return e, err
	}
	if e.Kind() == kindAbsent {
		return e, nil // the caller may create it
	}

	switch {
	case e.Kind() != kind:
		err = fmt.Errorf("%s is %s, not %s", path, safefile.KindName(e.Kind()), safefile.KindName(kind))
	case int(e.Stat.Uid) != uid && e.Stat.Mode&unix.S_IROTH == 0:
		err = fmt.Errorf("%s belongs to user ID %d, so sshd cannot read it", path, e.Stat.Uid)
	default:
		err = e.CheckLinks()
	}
	if err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// ensureKeys updates all of the user's key files, and checks that sshd will accept the primary one.
// account has the fields of the user's line in /etc/passwd.
func (u *userSpec) ensureKeys(ctx context.Context, s *converge.Step, account []string) error {
	if len(u.keys) == 0 && !u.exclusive {
		return nil
	}

	uid, validUser := parseID(account[fieldID])
	gid, validGroup := parseID(account[fieldGID])
	home := filepath.Clean(account[fieldHome])
	if !validUser || !validGroup || !filepath.IsAbs(home) {
		return fmt.Errorf("%s has an invalid ID or home directory", s.Subject)
	}

	sshd, err := u.db.readSSHDConfig(ctx, s, u.name)
	if err != nil {
		return err
	}
	primary, others, shared := sshd.keyFiles(account)
	switch {
	case primary != "" && len(u.keys) > 0:
		err = u.addKeys(s, primary, home, uid, gid)
	case primary != "":
		err = u.removeKeys(s, primary, uid, personalFile)
	case len(u.keys) > 0:
		err = fmt.Errorf("%s: sshd's AuthorizedKeysFile names no file for this user alone", s.Subject)
	}
	if err != nil {
		return err
	}

	if err := u.cleanOtherKeyFiles(s, primary, others, shared, uid); err != nil {
		return err
	}

	if len(u.keys) == 0 || len(s.Differences) > 0 { // the next pass checks the result
		return nil
	}
	if err := sshd.checkAccess(primary, home, uid); err != nil {
		return fmt.Errorf("%s: sshd would refuse the keys: %w", s.Subject, err)
	}
	return u.checkLogin(s, account)
}

// checkLogin looks for reasons why sshd would refuse an account whatever its keys are.
func (u *userSpec) checkLogin(s *converge.Step, account []string) error {
	if u.lock {
		return nil
	}
	if err := u.checkShell(s, account[fieldShell]); err != nil {
		return err
	}

	// The step does not manage the expiry day, and someone may have set it on purpose.
	expired, err := u.db.Expired(u.name)
	if expired {
		s.Remark("sshd refuses the keys, because the account is locked or has expired")
	}
	return err
}

// cleanOtherKeyFiles applies removeKeys to the files that sshd reads besides primary.
func (u *userSpec) cleanOtherKeyFiles(s *converge.Step, primary string, others, shared []string, uid int) error {
	isPrimary := func(path string) bool { return safefile.FollowLinks(path) == safefile.FollowLinks(primary) }

	var err error
	for _, path := range others {
		if !isPrimary(path) {
			err = errors.Join(err, u.removeKeys(s, path, uid, personalFile))
		}
	}

	// Shared files matter only if no other keys may work.
	for _, path := range shared {
		if u.exclusive && !isPrimary(path) {
			err = errors.Join(err, u.removeKeys(s, path, uid, sharedFile))
		}
	}
	return err
}

// readKeys opens a file of keys, which need not exist. It returns fs.ErrNotExist only if the
// directory is missing. On success, the caller must close the entry.
func readKeys(path string, uid int) (*safefile.Entry, string, error) {
	e, err := openUserEntry(path, unix.S_IFREG, uid)
	if err != nil {
		return e, "", err
	}
	if e.Kind() == kindAbsent {
		return e, "", nil
	}

	content, err := e.Content(maxKeysFile + 1)
	if len(content) > maxKeysFile {
		err = fmt.Errorf("%s exceeds %d bytes", path, maxKeysFile)
	}
	if err != nil {
		e.Close()
	}
	return e, string(content), err
}

// ensureKeyDir creates a directory in the user's home, or corrects its mode.
func ensureKeyDir(s *converge.Step, path string, uid, gid int) (exists bool, err error) {
	dir, err := openUserEntry(path, unix.S_IFDIR, uid)
	if errors.Is(err, fs.ErrNotExist) {
		// The error is part of a change, so that check mode reports drift instead of failing.
		return false, s.Change("add SSH keys", func() error {
			return fmt.Errorf("the home directory %s does not exist", filepath.Dir(path))
		})
	}
	if err != nil {
		return false, err
	}
	defer dir.Close()

	mode := dir.Permissions().Mode
	safeMode := (mode &^ 0o022) | 0o100 // the owner can enter, and no other user can write
	if dir.Kind() == kindAbsent {
		err = s.Change("create "+path, func() error {
			return dir.Mkdir(safefile.Permissions{UID: uid, GID: gid, Mode: 0o700})
		})
	} else if mode != safeMode {
		err = s.Change("correct the mode of "+path, func() error {
			const unchanged = -1
			return safefile.Permissions{UID: unchanged, GID: unchanged, Mode: safeMode}.Apply(dir.File)
		})
	}

	// Mkdir updates the entry. In check mode it is not called, so the directory can still be absent.
	return dir.Kind() != kindAbsent, err
}

// ensureKeyDirs calls ensureKeyDir for each directory in the path of file, which is relative to home.
// For ".ssh/keys/main", those are ".ssh" and ".ssh/keys".
func ensureKeyDirs(s *converge.Step, home, file string, uid, gid int) (exist bool, err error) {
	for i, c := range file {
		if c != '/' || i == 0 {
			continue
		}
		exists, err := ensureKeyDir(s, filepath.Join(home, file[:i]), uid, gid)
		if err != nil {
			return false, err
		}
		if !exists {
			return false, nil
		}
	}
	return true, nil
}

// addKeys merges the wanted keys into the file at path, and creates its directories in the user's home.
func (u *userSpec) addKeys(s *converge.Step, path, home string, uid, gid int) error {
	relative, belowHome := strings.CutPrefix(path, home+"/")
	inHome := belowHome || filepath.Dir(path) == "/.ssh" // the prefix does not match if home is "/"
	if !inHome {
		// Keys outside the home directory are not for the user to edit.
		return u.updateKeyFile(s, path, uid, safefile.Permissions{UID: 0, GID: 0, Mode: 0o644})
	}

	exist, err := ensureKeyDirs(s, home, relative, uid, gid)
	if err != nil {
		return err
	}
	if !exist {
		return nil // check mode reports a missing directory without creating it
	}
	return u.updateKeyFile(s, path, uid, safefile.Permissions{UID: uid, GID: gid, Mode: 0o600})
}

// updateKeyFile writes the file at path if its keys or its mode are wrong. A new file gets newPerms.
func (u *userSpec) updateKeyFile(s *converge.Step, path string, uid int, newPerms safefile.Permissions) error {
	e, old, err := readKeys(path, uid)
	if errors.Is(err, fs.ErrNotExist) {
		return s.Change("add SSH keys", func() error { return fmt.Errorf("sshd reads %s; create its directory first", path) })
	}
	if err != nil {
		return err
	}
	defer e.Close()

	perms := newPerms
	if e.Kind() != kindAbsent {
		perms = e.Permissions()
		perms.Mode = (perms.Mode & 0o644) | 0o400 // sshd ignores a file that others can write to
	}

	content, added, removed := mergeKeys(old, u.keys, u.exclusive)
	what := fmt.Sprintf("SSH keys: add %d, remove %d", added, removed)
	if added+removed == 0 {
		ownerReads := e.Stat.Mode&0o400 != 0
		othersWrite := e.Stat.Mode&0o022 != 0
		if ownerReads && !othersWrite {
			return nil
		}
		what = "restrict the mode of " + path
	}
	return s.Change(what, func() error { return e.Write([]byte(content), perms, nil) })
}

// Values for the argument shared of removeKeys.
const (
	personalFile = false
	sharedFile   = true
)

// removeKeys removes the lines that addKeys would, and adds none. If other accounts share the
// file, it fails instead of editing it.
func (u *userSpec) removeKeys(s *converge.Step, path string, uid int, shared bool) error {
	e, old, err := readKeys(path, uid)
	if err != nil {
		// An unusable file is an error only if the step must ensure that it has no other keys.
		if errors.Is(err, fs.ErrNotExist) || !u.exclusive {
			return nil
		}
		return err
	}
	defer e.Close()

	content, _, removed := filterKeys(old, u.keys, u.exclusive)
	if removed == 0 {
		return nil
	}
	if shared {
		return fmt.Errorf("%s: sshd also accepts other keys from %s, which fleet does not edit because accounts share it", s.Subject, path)
	}

	what := fmt.Sprintf("SSH keys: add 0, remove %d", removed)
	if !strings.HasSuffix(path, "/.ssh/authorized_keys") {
		what += " in " + path
	}
	return s.Change(what, func() error { return e.Write([]byte(content), e.Permissions(), nil) })
}
