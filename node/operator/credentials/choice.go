package credentials

// This file selects and reads the credential for a command. That is a "context" (a named credential
// in a Dir), another file, or the value of FLEET_CREDENTIAL. That variable can hold either a path or
// the credential itself, so errors must not quote a value that may contain a private key.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/system/sshagent"
)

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

// plainFileName matches a name that is short or has an extension, such as "prod" or "ci-deploy.json".
// An encoded key is long and has no extension.
var plainFileName = lazyregexp.New(`^([\w@-]{1,16}|[\w@.-]{0,32}\.[a-z]{1,16})$`)

// isPlainPath reports whether a path is in an existing directory, and ends in a plainFileName.
func isPlainPath(path string) bool {
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return false
	}
	return plainFileName.MatchString(filepath.Base(path))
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
	"if you have the root key, run: fleet login HOST --root-key FILE"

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
	if fleet.KindOf(err) == fleet.Corrupt && isRootKeyFile(choice.Path) {
		return cred, fleet.Errorf(fleet.Corrupt, "%s is the root key, not a credential", choice.Path).WithHint(credentialHint)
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
