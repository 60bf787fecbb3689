package credentials

// An operator logs in with a private key. The client first verifies which fleet it has reached, by
// its ID, which is a hash of the fleet's root key. It then generates a key, and waits until an
// administrator has added the public half. Finally, it stores the credential under a name, which
// is called a context.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// loginPollInterval is the time between checks of whether the fleet accepts the key.
const loginPollInterval = 2 * time.Second

// pendingPrefix, followed by the fleet ID, names the file that holds a key which has not been
// added to the fleet yet. A repeated login reuses that key, so that the command already sent
// to an administrator stays valid.
const pendingPrefix = ".login-"

// Login adds a credential to a directory. The steps are Find and Begin for a new
// key, or Adopt for an existing credential; then Try or Wait; then Finish.
type Login struct {
	Dir     Dir
	Context string             // a name that passes CheckName; "" is the fleet's name
	Dial    transport.DialFunc // nil selects the default dialer
	Now     func() time.Time

	// trust.json is the fleet's signed list of voters. An old version could name a removed voter, so
	// the login accepts none older than TrustFloor, or else than that of the local Agent. Both are optional.
	TrustFloor identity.TrustFloor
	Agent      *client.Local

	// OnWeakTrust is passed to the API client; see client.Options.
	OnWeakTrust func(weakness string)

	// Prepare lets Begin unlock or encrypt a key before it is stored. It may be nil.
	Prepare func(*identity.Credential) error

	// SSO is set for single sign-on, which replaces an earlier login. Its steps are Recall or
	// Find; Guest; Wait, once the lease is issued; and Finish.
	SSO     *Account
	trusted string // path of the credential whose pinned trust is used to verify the fleet
}

// Target is a verified fleet and the addresses of its voters.
type Target struct {
	Fleet     fleet.ID
	Name      string
	Addresses []string

	TrustFloor identity.TrustFloor // of an earlier credential for the fleet, if any
}

// targetOf returns the fleet of a credential.
func targetOf(cred identity.Credential) *Target {
	return &Target{Fleet: cred.Fleet, Name: cred.Name, Addresses: cred.Addresses, TrustFloor: cred.TrustFloor}
}

// LoginResult describes a finished or pending login.
type LoginResult struct {
	FleetId   fleet.ID           `json:"FleetId"`
	FleetName string             `json:"FleetName"`
	Operator  fleet.OperatorName `json:"Operator"`
	PublicKey string             `json:"PublicKey"`
	Known     bool               `json:"Known"`             // the fleet accepts the key
	Command   string             `json:"Command,omitempty"` // the command that adds the key
	Context   string             `json:"Context,omitempty"`
	File      string             `json:"File,omitempty"`
	May       []string           `json:"May,omitempty"`
	Roles     []string           `json:"Roles,omitempty"`
	Parent    fleet.OperatorName `json:"Parent,omitempty"` // set for a lease
	Until     fleet.Instant      `json:"Until,omitempty"`  // set for a lease
	Login     *fleet.Login       `json:"Login,omitempty"`  // after single sign-on
}

// Find identifies the fleet that host, or else the local agent, belongs to, and checks that
// the context name is unused. pinned is the expected fleet ID, if known. If neither that ID
// nor the agent identifies the fleet, Find calls confirm to have the root key accepted.
func (l Login) Find(ctx context.Context, local *client.Local, host string, pinned fleet.ID,
	confirm func(address string, seen transport.Seen) error) (*Target, error) {
	t, idSource, err := l.locate(ctx, local, host, pinned)
	if err != nil {
		return nil, err
	}

	seen, address, err := l.probeFleetIdentity(ctx, t.Addresses)
	if err != nil {
		return nil, err
	}
	id := fleet.IDOf(seen.Root)
	if !pinAllows(t.Fleet, id) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "%s belongs to the fleet with root key %s, but expected %s (from %s)",
			address, seen.Root.Fingerprint(), fingerprintOf(t.Fleet), idSource).
			WithHint("the host is in another fleet, or the connection is being intercepted; nothing was sent")
	}
	if t.Fleet == "" {
		if err := confirm(address, seen); err != nil {
			return nil, err
		}
		t.Fleet = id
	}

	t.Name = cmp.Or(seen.Name, "fleet-"+string(id)[:8])
	return t, l.checkFree(t.Name, t.Fleet, nil)
}

// locate returns the addresses to contact, and the fleet to expect there if that is known. idSource
// describes where the fleet ID comes from.
func (l Login) locate(ctx context.Context, local *client.Local, host string, pinned fleet.ID) (_ *Target, idSource string, _ error) {
	// The local agent can supply the fleet ID and resolve host names.
	status, statusErr := local.Status(ctx)
	if statusErr == nil {
		if t := targetFromAgent(ctx, local, status, host, pinned); t != nil {
			return t, "this host's agent", nil
		}
	}

	if host == "" {
		return nil, "", l.noFleetError(statusErr)
	}
	addresses, err := client.Resolve(ctx, host)
	if err != nil {
		return nil, "", err
	}
	return &Target{Fleet: pinned, Addresses: addresses}, "--fleet", nil
}

// targetFromAgent returns the local agent's fleet. It returns nil if the user expects another fleet,
// or if the agent has no address to contact.
func targetFromAgent(ctx context.Context, local *client.Local, status *fleet.LocalStatus, host string, pinned fleet.ID) *Target {
	id, err := fleet.ParseID(string(status.FleetId))
	if err != nil || !pinAllows(pinned, id) {
		return nil
	}
	addresses := LocalVoters(ctx, local, host)
	if len(addresses) == 0 {
		return nil
	}
	return &Target{Fleet: id, Addresses: addresses}
}

// pinAllows reports whether id is the pinned fleet, or no fleet is pinned.
func pinAllows(pinned, id fleet.ID) bool { return pinned == "" || pinned == id }

// noFleetError explains that a login needs a host. agentErr is the result of asking the local agent.
func (l Login) noFleetError(agentErr error) error {
	command := "fleet login"
	if l.SSO != nil {
		command += " --sso"
	}

	problem := "no fleet specified"
	if fleet.KindOf(agentErr) == fleet.Denied {
		problem += ", and only root and the group fleet can ask this host's agent"
	}
	return operator.Usagef("%s", problem).WithHint("run %s HOST, where HOST is a voter's name or IP[:PORT]", command)
}

// fingerprintOf formats a fleet ID as the fingerprint of its root key. Both are the first 16
// bytes of the same hash.
func fingerprintOf(id fleet.ID) string {
	var groups []string
	for chunk := range slices.Chunk([]byte(id), 4) {
		groups = append(groups, string(chunk))
	}
	return strings.Join(groups, "-")
}

// probeFleetIdentity returns the fleet identity presented by the first address that responds.
func (l Login) probeFleetIdentity(ctx context.Context, addresses []string) (seen transport.Seen, address string, _ error) {
	var failures []error
	for _, addr := range addresses {
		seen, err := transport.Peek(ctx, l.Dial, addr, l.Now)
		if err == nil {
			return seen, addr, nil
		}
		failures = append(failures, err)
	}
	if len(failures) == 1 {
		return seen, "", failures[0]
	}
	return seen, "", errors.Join(failures...)
}

// checkFree fails if the context name is in use by a different key. own is the credential that
// may already be stored there.
func (l Login) checkFree(fleetName string, id fleet.ID, own *identity.Credential) error {
	name := cmp.Or(l.Context, fleetName)
	path := l.Dir.Path(name)
	old, err := identity.LoadCredential(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fleet.Errorf(fleet.Conflict, "%s exists and cannot be read: %w", path, err).
			WithHint("save the new credential under another name with --context NAME")
	}

	isOwn := own != nil && old.Key.Public() == own.Key.Public() && old.Operator == own.Operator
	switch {
	case isOwn && old.Fleet == id:
		return nil
	case old.Fleet != id:
		return fleet.Errorf(fleet.Conflict, "context %s belongs to another fleet, with ID %s", name, old.Fleet).
			WithHint("save this one under another name with --context NAME")
	case l.SSO != nil && l.Dir.IsLogin(name):
		return nil // single sign-on replaces its own earlier login
	case l.SSO != nil:
		return fleet.Errorf(fleet.Conflict, "context %s holds the key of operator %s, which a login does not replace", name, old.Operator).
			WithHint("save the login under another name with --context NAME")
	}
	return fleet.Errorf(fleet.Conflict, "a credential for %s already exists: operator %s, context %s", old.Name, old.Operator, name).
		WithHint("use it (fleet whoami --context %s), delete it (fleet logout %s), or add another with --context NAME", name, name)
}

// Begin returns a pending credential, which an operator must add to the fleet, and the file
// that stores it until then. name is the operator name and defaults to fallback. own is an
// existing key to use, or nil to generate one. The credential of an earlier attempt is reused
// unless a different name or key is requested.
func (l Login) Begin(t *Target, name, fallback string, own *identity.PrivateKey) (cred identity.Credential, path string, err error) {
	path = l.Dir.Path(pendingPrefix + string(t.Fleet))
	cred, err = identity.LoadCredential(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cred, "", err
	}

	hasEarlierAttempt := err == nil
	if hasEarlierAttempt && canReuse(cred, name, own) {
		// The same key can be unprotected, encrypted or in ssh-agent. Never replace the stored form
		// with an unprotected one.
		if own != nil && own.Protection() != identity.Unprotected {
			cred.Key = *own
		}
		err = l.savePending(path, &cred)
		return cred, path, err
	}

	who, err := fleet.ParseOperatorName(cmp.Or(name, fallback))
	if err != nil {
		return cred, "", err
	}
	if own == nil {
		key, err := identity.GenerateKey()
		if err != nil {
			return cred, "", err
		}
		own = &key
	}

	if hasEarlierAttempt { // SaveCredential does not overwrite a different key
		if err := os.Remove(path); err != nil {
			return cred, "", fmt.Errorf("replace the key of an earlier login attempt: %w", err)
		}
	}

	cred = identity.Credential{Fleet: t.Fleet, Name: t.Name, Operator: who, Key: *own, Addresses: t.Addresses}
	if err := os.MkdirAll(string(l.Dir), 0o700); err != nil {
		return cred, "", fmt.Errorf("create the credential directory: %w", err)
	}
	err = l.savePending(path, &cred)
	return cred, path, err
}

// canReuse reports whether a pending credential has the requested name and key, which are optional.
func canReuse(pending identity.Credential, name string, key *identity.PrivateKey) bool {
	sameName := name == "" || name == string(pending.Operator)
	sameKey := key == nil || key.Public() == pending.Key.Public()
	return sameName && sameKey
}

func (l Login) savePending(path string, cred *identity.Credential) error {
	if l.Prepare != nil {
		if err := l.Prepare(cred); err != nil {
			return err
		}
	}
	return identity.SaveCredential(path, *cred)
}

// LoadKeyFile reads either a credential or a private key in PEM.
func LoadKeyFile(path string) (*identity.Credential, *identity.PrivateKey, error) {
	cred, err := identity.LoadCredential(path)
	switch {
	case err == nil:
		return &cred, nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil, fleet.Errorf(fleet.NotFound, "--key-file: %s not found", path)
	case fleet.KindOf(err) == fleet.Corrupt:
		if key, keyErr := identity.LoadKey(path); keyErr == nil {
			return nil, &key, nil
		}
		return nil, nil, fleet.Errorf(fleet.Invalid, "invalid --key-file %s: expected a credential or a PEM key", path)
	}
	return nil, nil, fleet.Errorf(fleet.KindOf(err), "--key-file: %w", err).WithHint("%s", fleet.HintOf(err))
}

// Adopt checks that an existing credential can be stored and returns the addresses
// to try: those of host, which it adds to cred, or else the credential's.
func (l Login) Adopt(ctx context.Context, cred *identity.Credential, host string) ([]string, error) {
	if err := l.checkFree(cred.Name, cred.Fleet, cred); err != nil {
		return cred.Addresses, err
	}
	if host == "" {
		return cred.Addresses, nil
	}

	addresses, err := client.Resolve(ctx, host)
	cred.Addresses = MergeAddresses(addresses, cred.Addresses) // cred keeps its own if host does not resolve
	return addresses, err
}

// Admission is a credential that the fleet has accepted.
type Admission struct {
	cred   identity.Credential
	who    fleet.GetCallerIdentityResult
	quorum []string            // the voters' addresses
	floor  identity.TrustFloor // the oldest trust.json to accept from now on
}

func (l Login) options(addresses []string) client.Options {
	opts := client.Options{Dial: l.Dial, Now: l.Now, Addresses: addresses, TrustFloor: l.TrustFloor, Agent: l.Agent}
	ignoreWarning := func(string) {} // if trust.json cannot be saved, the next command reports that
	PinTrust(&opts, l.trusted, ignoreWarning)
	opts.OnWeakTrust = l.OnWeakTrust
	return opts
}

// Try asks the fleet once whether it accepts a credential.
func (l Login) Try(ctx context.Context, cred identity.Credential, addresses []string) (*Admission, error) {
	api, err := client.Open(ctx, cred, l.options(addresses))
	if err != nil {
		return nil, err
	}
	defer api.Close()

	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return nil, err
	}
	return &Admission{cred: cred, who: who, quorum: api.Quorum(), floor: api.TrustFloor()}, nil
}

// Wait repeats Try until it succeeds or ctx ends. It calls waiting whenever the
// reason changes: the fleet answered and rejected the key, or did not answer.
func (l Login) Wait(ctx context.Context, cred identity.Credential, addresses []string, waiting func(answered bool)) (*Admission, error) {
	retryable := []fleet.Kind{fleet.Unauthenticated, fleet.NoQuorum, fleet.Unavailable, fleet.Unknown, fleet.NotLeader}

	lastAnswered := false
	for attempt := 0; ; attempt++ {
		admitted, err := l.Try(ctx, cred, addresses)
		if err == nil {
			return admitted, nil
		}

		if ctx.Err() != nil {
			return nil, ctx.Err() // instead of the failure that it caused
		}
		kind := fleet.KindOf(err)
		if !slices.Contains(retryable, kind) {
			return nil, err
		}

		answered := kind == fleet.Unauthenticated
		if attempt == 0 || answered != lastAnswered {
			waiting(answered)
		}
		lastAnswered = answered

		if !sleep.For(ctx, loginPollInterval) {
			return nil, ctx.Err()
		}
	}
}

// Finish stores an accepted credential as the current context and deletes the file
// that Begin returned, unless pending is empty.
func (l Login) Finish(a *Admission, pending string) (*LoginResult, error) {
	cred := a.cred
	who := a.who

	// The fleet's name becomes a file name, so validate it, and check again that it is free.
	if fleet.CheckName(who.FleetName) == nil {
		cred.Name = who.FleetName
	}
	if err := l.checkFree(cred.Name, cred.Fleet, &cred); err != nil {
		return nil, err
	}

	cred.Addresses = MergeAddresses(a.quorum, cred.Addresses)
	cred.TrustFloor = a.floor
	name := cmp.Or(l.Context, cred.Name)
	path := l.Dir.Path(name)
	if err := os.MkdirAll(string(l.Dir), 0o700); err != nil {
		return nil, fmt.Errorf("create the credential directory: %w", err)
	}
	if err := l.save(name, cred, who.Until); err != nil {
		return nil, err
	}
	if err := l.Dir.setCurrent(name); err != nil {
		return nil, err
	}

	if pending != "" {
		if err := os.Remove(pending); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("delete %s: %w", pending, err)
		}
	}
	return newLoginResult(cred, who, name, path), nil
}

// newLoginResult describes an accepted credential that is stored at path, as the context name.
func newLoginResult(cred identity.Credential, who fleet.GetCallerIdentityResult, name, path string) *LoginResult {
	r := &LoginResult{
		FleetId:   cred.Fleet,
		FleetName: cred.Name,
		Operator:  cred.Operator,
		PublicKey: cred.Key.Public().Text(),
		Known:     true,
		Context:   name,
		File:      path,
		May:       who.May,
		Parent:    who.Parent,
		Login:     who.Login,
	}
	for _, role := range who.Roles {
		r.Roles = append(r.Roles, role.Name)
	}
	if who.Parent != "" { // a lease, which is a temporary key that Parent has issued
		r.Until = who.Until
	}
	return r
}

// ParseFleetID accepts a fleet's ID or its root key's fingerprint. Empty text returns an empty ID.
func ParseFleetID(text string) (fleet.ID, error) {
	if text == "" {
		return "", nil
	}
	id, err := fleet.ParseID(strings.ToLower(strings.ReplaceAll(text, "-", "")))
	if err != nil {
		return "", operator.Usagef("invalid --fleet %.80q: expected a fleet ID of 32 hex digits, with or without hyphens", text).
			WithHint("run fleet status on one of its hosts; the ID follows the fleet's name")
	}
	return id, nil
}
