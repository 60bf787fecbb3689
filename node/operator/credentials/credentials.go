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

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/system/sshagent"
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
	if _, err := identity.ReadRootKeyFile(d.Path(name)); err == nil {
		return fleet.Errorf(fleet.Conflict, "%s is a root key, not a context", d.Path(name)).WithHint("move it to offline storage")
	}

	// IsLogin reads the credential, so ask before deleting it.
	login := d.IsLogin(name)
	if err := os.Remove(d.Path(name)); err != nil {
		return fmt.Errorf("delete the credential: %w", err)
	}
	_ = os.WriteFile(d.Path(deletedPrefix+name), nil, 0o600) // best effort: the marker only makes a repeated delete succeed
	if !login {
		if err := d.Forget(name); err != nil {
			return err
		}
	}

	if current, _ := d.current(); current == name {
		return d.setCurrent("")
	}
	return nil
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

// Choice is a selected credential.
type Choice struct {
	Path   string
	Name   string // context name; "" if a file was specified
	Reason string // why it was selected
	Text   string // the credential itself, if there is no Path
}

// File selects a credential file. reason is the flag or variable that specified it. A path
// that does not exist may be a mangled credential, so errors omit it unless it is clearly a
// path.
func File(path, reason string) (Choice, error) {
	_, err := os.Stat(path)
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || isPlainPath(path) {
		return Choice{Path: path, Reason: reason}, nil
	}

	kind := fleet.NotFound
	if errors.Is(err, fs.ErrPermission) {
		kind = fleet.Denied
	}
	return Choice{}, fleet.Errorf(kind,
		"cannot read the file named by %s: %v (the value is not shown, because it may contain a key)", reason, failed.Err).
		WithHint(valueHint)
}

// isPlainPath reports whether a path is in an existing directory, and ends in a name that is
// short or has an extension, unlike an encoded key.
func isPlainPath(path string) bool {
	plain, _ := regexp.MatchString(`^([\w@-]{1,16}|[\w@.-]{0,32}\.[a-z]{1,16})$`, filepath.Base(path)) // the pattern is valid
	_, err := os.Stat(filepath.Dir(path))
	return plain && err == nil
}

const valueHint = "--credential takes a file name; FLEET_CREDENTIAL takes a file name or the file's exact contents, without base64 encoding or added quotes"

// Choose selects the named context, else the current one, else the only one.
// reason says where the name came from.
func (d Dir) Choose(name, reason string) (Choice, error) {
	if strings.ContainsAny(name, "/\\") || name == ".." {
		return Choice{}, operator.Usagef("invalid %s %q: expected a context name", reason, name)
	}
	if d == "" {
		return Choice{}, noCredential("no operator credential: cannot determine the home directory")
	}

	contexts, err := d.Contexts()
	if err != nil {
		return Choice{}, err
	}
	if name == "" {
		return d.chooseDefault(contexts)
	}
	if !slices.Contains(contexts, name) {
		return Choice{}, d.unknownContextError(name, contexts)
	}
	return Choice{Path: d.Path(name), Name: name, Reason: reason}, nil
}

// chooseDefault selects the current context, or else the only one.
func (d Dir) chooseDefault(contexts []string) (Choice, error) {
	if len(contexts) == 0 {
		return Choice{}, noCredential("no operator credential in %s", d)
	}
	current, err := d.current()
	if err != nil {
		return Choice{}, err
	}

	switch {
	case slices.Contains(contexts, current):
		return Choice{Path: d.Path(current), Name: current, Reason: "current"}, nil
	case current != "":
		return Choice{}, fleet.Errorf(fleet.NotFound, "the current context is %s, but %s has no credential for it", current, d).
			WithHint("select another with: fleet context use NAME (available: %s)", strings.Join(contexts, ", "))
	case len(contexts) == 1:
		return Choice{Path: d.Path(contexts[0]), Name: contexts[0], Reason: "the only one"}, nil
	}
	return Choice{}, operator.Usagef("%d contexts exist and none is selected", len(contexts)).
		WithHint("select one with fleet context use NAME, --context NAME or FLEET_CONTEXT (available: %s)", strings.Join(contexts, ", "))
}

// unknownContextError explains that the requested name is not among contexts.
func (d Dir) unknownContextError(name string, contexts []string) error {
	if len(contexts) == 0 { // not ErrNone, because Explain would suggest the local agent's fleet
		return fleet.Errorf(fleet.Unauthenticated, "no operator credential for %s: %s contains no credentials", name, d).
			WithHint(credentialHint)
	}

	refused := fleet.Errorf(fleet.NotFound, "no operator credential for %s in %s", name, d)
	if similar := nodeset.Nearest(contexts, name); similar != "" {
		return refused.WithHint("did you mean %s? Available contexts: %s", similar, strings.Join(contexts, ", "))
	}
	return refused.WithHint("available contexts: %s", strings.Join(contexts, ", "))
}

const credentialHint = "run fleet login HOST (with single sign-on: fleet login --sso HOST), or select one with --credential FILE or FLEET_CREDENTIAL; " +
	"\"fleet init\" writes one on the first host"

func noCredential(format string, args ...any) error {
	err := fleet.Errorf(fleet.Unauthenticated, format, args...).WithHint(credentialHint)
	err.Err = hiddenError{ErrNone}
	return err
}

// ErrNone is in the chain of errors that report that there is no credential.
var ErrNone = errors.New("no credential")

// hiddenError can be found by errors.Is and prints nothing.
type hiddenError struct{ error }

func (hiddenError) Error() string   { return "" }
func (h hiddenError) Unwrap() error { return h.error }

// Read reads the credential and returns file system errors unchanged.
func (choice Choice) Read() (identity.Credential, error) {
	if choice.Text == "" {
		return identity.LoadCredential(choice.Path)
	}

	cred, err := identity.ParseCredential([]byte(choice.Text), "the value of "+choice.Reason)
	if fleet.KindOf(err) == fleet.Corrupt { // the details can quote the value
		err = fleet.Errorf(fleet.Corrupt, "the value of %s is not a credential: it is incomplete or was changed", choice.Reason).
			WithHint(valueHint)
	}
	return cred, err
}

// Load is Read with errors that say what to do.
func (choice Choice) Load() (identity.Credential, error) {
	cred, err := choice.Read()
	if errors.Is(err, fs.ErrNotExist) {
		return cred, fleet.Errorf(fleet.NotFound, "credential %s not found", choice.Path).
			WithHint("select another with --credential FILE or FLEET_CREDENTIAL")
	}
	if errors.Is(err, fs.ErrPermission) {
		return cred, fleet.Errorf(fleet.Denied, "cannot read credential %s: permission denied", choice.Path).
			WithHint("create your own with \"fleet login\", and select it with --credential FILE or FLEET_CREDENTIAL")
	}
	if fleet.KindOf(err) == fleet.Corrupt {
		if _, notRoot := identity.ReadRootKeyFile(choice.Path); notRoot == nil {
			return cred, fleet.Errorf(fleet.Corrupt, "%s is the root key, not a credential", choice.Path).WithHint(credentialHint)
		}
	}
	return cred, err
}

// View describes a context, without its private key.
type View struct {
	Name      string             `json:"Name"`
	Current   bool               `json:"Current"`
	Reason    string             `json:"Reason,omitempty"` // why it is the current one
	File      string             `json:"File"`
	FleetId   fleet.ID           `json:"FleetId,omitempty"`
	FleetName string             `json:"FleetName,omitempty"`
	Operator  fleet.OperatorName `json:"Operator,omitempty"`
	KeyId     string             `json:"KeyId,omitempty"`
	PublicKey string             `json:"PublicKey,omitempty"`
	Addresses []string           `json:"Addresses,omitempty"`
	Problem   string             `json:"Problem,omitempty"` // why it cannot be used

	Protection identity.Protection `json:"Protection,omitempty"`
	SSHKey     string              `json:"SSHKey,omitempty"` // fingerprint of a key in ssh-agent

	TrustFloor string `json:"TrustFloor,omitempty"`
}

// View describes the chosen credential.
func (choice Choice) View() View {
	v := View{Name: choice.Name, File: choice.Path}
	cred, err := choice.Read()
	if err != nil {
		v.Problem = err.Error()
		return v
	}

	v.FleetId = cred.Fleet
	v.FleetName = cred.Name
	v.Operator = cred.Operator
	v.Addresses = cred.Addresses
	v.TrustFloor = cred.TrustFloor.String()

	public := cred.Key.Public()
	v.KeyId = public.ID().String()
	v.PublicKey = public.Text()
	v.Protection = cred.Key.Protection()
	if v.Protection == identity.BySSHAgent {
		v.SSHKey = sshagent.Fingerprint(public)
	}
	return v
}

// FirstTime reports whether a piece of advice has not been shown yet, and records that
// it now has. If that cannot be recorded, it is shown again.
func (d Dir) FirstTime(what string) bool {
	if d == "" {
		return true
	}
	f, err := os.OpenFile(d.Path(".said-"+what), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return !errors.Is(err, fs.ErrExist)
	}
	_ = f.Close() // nothing was written
	return true
}

// TargetChange returns the note about a saved target that another operator has changed.
func TargetChange(t fleet.TargetView) string {
	return fmt.Sprintf("%s changed saved target %s on %s; review it with: fleet target show %s",
		t.Operator, t.Name, operator.Date(t.Modified), t.Name)
}

// ChangedTargets returns a note for each saved target that another operator has changed
// since its last use here. Such a change decides which hosts a command reaches.
func (d Dir) ChangedTargets(api *client.Client, used []fleet.TargetView) (notes []string) {
	if d == "" {
		return nil
	}

	for _, t := range used {
		path := d.Path(fmt.Sprintf(".target-%s-%s", api.Fleet(), t.Name))
		last, err := os.ReadFile(path)
		modified := fmt.Sprint(t.Modified.Nanos())
		if string(last) == modified {
			continue
		}

		usedBefore := err == nil
		if usedBefore && t.Operator != api.Operator() {
			notes = append(notes, TargetChange(t))
		}
		_ = os.WriteFile(path, []byte(modified), 0o600) // best effort: on failure, the next change may go unreported
	}
	return notes
}
