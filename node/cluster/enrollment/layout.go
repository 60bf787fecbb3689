package enrollment

// A data directory can also hold the user's files, even in subdirectories with common names
// such as keys and work. fleet therefore removes only the names that it creates.

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/rmtree"
)

// ownPath matches what any release creates in a data directory. A name that ends in a slash
// is a directory whose contents all belong to fleet.
var ownPath = lazyregexp.New(ownPattern())

func ownPattern() string {
	var patterns []string
	for _, rule := range startupRules {
		patterns = append(patterns, regexp.QuoteMeta(rule.name))
	}
	for _, rule := range featureRules {
		patterns = append(patterns, rule.pattern)
	}
	return exactlyOneOf(patterns...)
}

// exactlyOneOf returns a regular expression for the names that match one of the patterns in full.
func exactlyOneOf(patterns ...string) string {
	return `^(` + strings.Join(patterns, "|") + `)$`
}

// sharedDir matches the subdirectories that may predate fleet, and so can contain the user's
// files next to fleet's. Ownership is checked for each entry inside them.
var sharedDir = lazyregexp.New(exactlyOneOf(
	"keys", "associations", "blob", "drain", "facts", "hardening", "once-runs",
	"packages", "partials", "reloads", "secret-files", "loaded-files", "account-notes",
	"patch", "recordings", "session-spool", "session-index", "stored", "work",
	storeName,
))

// temporary matches DIR/.NAME-DIGITS, which private.Beside leaves if a crash interrupts the
// replacement of DIR/NAME.
var temporary = lazyregexp.New(`^(.*/)?\.(.+)-\d+$`)

// Owns reports whether fleet creates a file of this name, relative to the data directory.
func Owns(name string) bool {
	if m := temporary.FindStringSubmatch(name); m != nil {
		dir, base := m[1], m[2]
		name = dir + base
	}
	return ownPath.MatchString(strings.TrimSuffix(name, damagedSuffix))
}

func ownsEntry(dir string, entry fs.DirEntry) bool {
	if entry.IsDir() {
		return Owns(path.Join(dir, entry.Name()) + "/")
	}
	return Owns(path.Join(dir, entry.Name()))
}

// Contents sorts the entries of a data directory into fleet's and others. A missing
// directory has neither.
func Contents(dataDir string) (own, others []string, err error) {
	err = fs.WalkDir(os.DirFS(dataDir), ".", func(name string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if name == "." || (entry.IsDir() && sharedDir.MatchString(name)) {
			return nil // its entries are sorted one by one
		}

		if ownsEntry(path.Dir(name), entry) {
			own = append(own, name)
		} else if name != "lost+found" { // that belongs to the file system, not to the user
			others = append(others, name)
		}

		// Any other directory counts as a single entry.
		if entry.IsDir() {
			return fs.SkipDir
		}
		return nil
	})

	// DirFS reports relative paths.
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		failed.Path = filepath.Join(dataDir, failed.Path)
	}
	return own, others, err
}

// RemoveOwn removes fleet's files from the named top-level entries of a data directory, in
// order. It keeps other files and mounts, and the directories above them.
func RemoveOwn(dataDir string, names ...string) error {
	root, err := os.OpenRoot(dataDir)
	if err != nil {
		return err
	}
	defer root.Close()

	for _, name := range names {
		info, err := root.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if err := removeEntry(root, ".", fs.FileInfoToDirEntry(info)); err != nil {
			return err
		}
	}
	return nil
}

// removeEntry removes an entry that fleet owns, or fleet's files from a shared directory.
func removeEntry(parent *os.Root, parentName string, entry fs.DirEntry) error {
	name := path.Join(parentName, entry.Name())
	if ownsEntry(parentName, entry) {
		return ignoreKept(rmtree.In(parent, entry.Name()))
	}
	if !entry.IsDir() || !sharedDir.MatchString(name) {
		return nil
	}

	// Enter first tries to remove the directory, and opens it only if it is not empty. So dir is
	// also nil if that removal succeeded.
	dir, err := rmtree.Enter(parent, name)
	if dir == nil {
		return ignoreKept(err)
	}

	// Continue after errors, to remove as much as possible.
	entries, err := fs.ReadDir(dir.FS(), ".")
	for _, child := range entries {
		err = errors.Join(err, removeEntry(dir, name, child))
	}
	closeErr := dir.Close()
	removeErr := ignoreKept(parent.Remove(name))
	return errors.Join(err, closeErr, removeErr)
}

// ignoreKept drops the error for a mount point, or for a directory that is not empty.
func ignoreKept(err error) error {
	if errors.Is(err, syscall.EBUSY) || errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// Purge removes all of fleet's files from a data directory, and then the directory if it is
// empty. The files that identify the host go last, so that an interrupted purge can be repeated.
func Purge(dataDir string) error {
	entries, err := os.ReadDir(dataDir)
	if err != nil {
		return err
	}

	last := []string{MachineFile, GoneFile, "FORMAT", "trust.json", "fleet.json"}
	var names []string
	for _, entry := range entries {
		if !slices.Contains(last, entry.Name()) {
			names = append(names, entry.Name())
		}
	}
	if err := RemoveOwn(dataDir, append(names, last...)...); err != nil {
		return err
	}

	info, err := os.Lstat(filepath.Clean(dataDir))
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return nil // keep a symbolic link that the user created
	}
	return ignoreKept(os.Remove(dataDir))
}

// refuseCollisions rejects a directory in which enrollment would take over the user's files.
func refuseCollisions(dataDir string) error {
	own, others, err := Contents(dataDir)
	if err != nil {
		return err
	}

	// In a directory that is named fleet, or that fleet has used before, files with reserved names
	// are assumed to be fleet's own.
	usedBefore := func(name string) bool { return name == "keys/agent.key" || name == "gossip.keys" || name == GoneFile }
	if filepath.Base(dataDir) == "fleet" || slices.ContainsFunc(own, usedBefore) {
		return nil
	}

	for _, name := range slices.Concat(own, others) {
		reserved := ownPath.MatchString(name) || ownPath.MatchString(name+"/")
		isAgentSocket := strings.HasPrefix(name, "fleet.sock")
		if reserved && !isAgentSocket {
			taken := filepath.Join(dataDir, name)
			return fleet.Errorf(fleet.Conflict, "%s already exists, and fleet needs that name for its own data", taken).
				WithHint("give fleet its own directory: --data-dir %s", filepath.Join(dataDir, "fleet"))
		}
	}
	return nil
}
