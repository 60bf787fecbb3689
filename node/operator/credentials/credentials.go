// Package credentials manages an operator's credential directory and connects to
// a fleet with a credential from it. A context is a credential file in that
// directory, named after its fleet by default.
package credentials

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// Dir is a credential directory. It is empty if the home directory is unknown.
type Dir string

// DefaultDir returns the directory that the CLI uses, given the value of
// XDG_CONFIG_HOME and the user's home directory.
func DefaultDir(configHome, home string) Dir {
	if filepath.IsAbs(configHome) {
		return Dir(filepath.Join(configHome, "fleet"))
	}
	if home == "" {
		return ""
	}
	return Dir(filepath.Join(home, ".config", "fleet"))
}

// Path returns the path of a file in the directory.
func (d Dir) Path(name string) string { return filepath.Join(string(d), name) }

// contextFile holds the name of the current context. The leading dot keeps it from being
// listed as a credential.
const contextFile = ".context"

// contextFileVersion is the format version of contextFile.
const contextFileVersion = 1

const maxContextFile = 4 << 10

// contextPattern matches context names. It excludes hidden files and editor backups (name~).
var contextPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.@-]{0,63}$`) })

// CheckName validates the name of a context.
func CheckName(name string) error {
	if !contextPattern().MatchString(name) {
		return operator.Usagef("invalid context name %.80q", name).
			WithHint("use 1 to 64 letters, digits and _.@-, starting with a letter or digit; list contexts with: fleet context ls")
	}
	return nil
}

type currentContext struct {
	Version int    `json:"version"`
	Current string `json:"current"`
}

func encodeContext(name string) ([]byte, error) {
	b, err := json.Marshal(currentContext{contextFileVersion, name})
	return append(b, '\n'), err
}

// parseContext reads the file of the current context.
func parseContext(b []byte) (string, error) {
	if len(b) > maxContextFile {
		return "", fmt.Errorf("larger than %d bytes", maxContextFile)
	}

	var c currentContext
	if err := wire.StrictJSON(b, &c); err != nil {
		return "", err
	}
	if c.Version != contextFileVersion {
		return "", fmt.Errorf("unsupported version %d: this release supports version %d", c.Version, contextFileVersion)
	}
	if !contextPattern().MatchString(c.Current) {
		return "", fmt.Errorf("invalid context name %.80q", c.Current)
	}
	return c.Current, nil
}

// current returns the name of the current context, or "" if none is selected.
func (d Dir) current() (string, error) {
	path := d.Path(contextFile)
	b, err := bounded.ReadFile(path, maxContextFile)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("current context: %w", err)
	}

	name, err := parseContext(b)
	if err != nil {
		return "", fleet.Errorf(fleet.Corrupt, "invalid current context file %s: %w", path, err).
			WithHint("select a context again with: fleet context use NAME")
	}
	return name, nil
}

// setCurrent saves the name of the current context; "" clears it.
func (d Dir) setCurrent(name string) error {
	path := d.Path(contextFile)
	if name == "" {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("current context: %w", err)
		}
		return nil
	}

	b, err := encodeContext(name)
	if err != nil {
		return err
	}
	if err := private.Replace(path, b, 0o600); err != nil {
		return fmt.Errorf("current context: %w", err)
	}
	return nil
}

// Contexts returns the names of all stored credentials, sorted.
func (d Dir) Contexts() ([]string, error) {
	if d == "" {
		return nil, nil
	}
	entries, err := os.ReadDir(string(d))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list credentials: %w", err)
	}

	var found []string
	for _, entry := range entries {
		if entry.Type().IsRegular() && contextPattern().MatchString(entry.Name()) {
			found = append(found, entry.Name())
		}
	}
	return found, nil
}

// Check returns an error unless a context of this name exists.
func (d Dir) Check(name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	found, err := d.Contexts()
	if err != nil {
		return err
	}
	if slices.Contains(found, name) {
		return nil
	}

	refused := fleet.Errorf(fleet.NotFound, "context %q not found in %s", name, d)
	if s := nodeset.Nearest(found, name); s != "" {
		return refused.WithHint("did you mean %s?", s)
	}
	return refused.WithHint("list them with: fleet context ls")
}

// Use makes an existing context the current one, if its credential is readable.
func (d Dir) Use(name string) error {
	if err := d.Check(name); err != nil {
		return err
	}
	if _, err := identity.LoadCredential(d.Path(name)); err != nil {
		return err
	}
	return d.setCurrent(name)
}

// deletedPrefix starts the name of the empty file that marks a deleted context, so
// that deleting it again is not an error.
const deletedPrefix = ".deleted-"

// Delete removes a context from this machine. The fleet still accepts its key.
// A login keeps its record and pinned trust for the next one.
func (d Dir) Delete(name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	if isRootKeyFile(d.Path(name)) {
		return fleet.Errorf(fleet.Conflict, "%s is a root key, not a context", d.Path(name)).WithHint("move it to offline storage")
	}

	// These read the credential, so ask before deleting it.
	login := d.IsLogin(name)
	cred, loadErr := identity.LoadCredential(d.Path(name))
	if err := os.Remove(d.Path(name)); err != nil {
		return fmt.Errorf("delete the credential: %w", err)
	}
	_ = os.WriteFile(d.Path(deletedPrefix+name), nil, 0o600) // best effort: the marker only makes a repeated delete succeed
	if !login {
		if err := d.Forget(name); err != nil {
			return err
		}
	}
	if !login && loadErr == nil {
		if err := d.forgetNotices(cred.Fleet); err != nil {
			return err
		}
	}

	if current, _ := d.current(); current == name {
		return d.setCurrent("")
	}
	return nil
}

// Purge removes the context of a fleet that no longer exists, and every other file about that fleet.
func (d Dir) Purge(name string, id fleet.ID) error {
	if err := d.Delete(name); err != nil {
		return err
	}
	if err := d.Forget(name); err != nil {
		return err
	}

	entries, err := os.ReadDir(string(d))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		isAboutFleet := strings.HasPrefix(entry.Name(), ".") && strings.Contains(entry.Name(), string(id))
		if isAboutFleet || entry.Name() == deletedPrefix+name {
			if err := os.Remove(d.Path(entry.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

func isRootKeyFile(path string) bool {
	_, err := identity.ReadRootKeyFile(path)
	return err == nil
}

// Deleted reports whether a context of this name was deleted; "*" matches any.
func (d Dir) Deleted(name string) bool {
	if name == "*" {
		found, _ := filepath.Glob(d.Path(deletedPrefix + name))
		return len(found) > 0
	}
	_, err := os.Lstat(d.Path(deletedPrefix + name))
	return err == nil
}
