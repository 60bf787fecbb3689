package credentials

// A "context" is a named credential in a Dir. With single sign-on, the context prod has these files:
//
//	prod         the credential, whose key each login replaces
//	.prod.trust  the "pinned trust": the newest signed list of voters that this machine has seen
//	.prod.sso    the loginRecord
//
// The record shows, without contacting the fleet, that the key belongs to a login and can be
// replaced. It is kept after logout, so that the next login can find the fleet.

import (
	"cmp"
	"encoding/json"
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
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

const (
	recordSuffix  = ".sso"
	recordVersion = 1
	maxRecord     = 16 << 10
	maxLogins     = 20 // per record

	revokeTimeout = 10 * time.Second
)

// Account is how someone logged in.
type Account struct {
	Provider string `json:"provider"`
	User     string `json:"user,omitempty"` // the user name as typed, for LDAP logins
}

type loginRecord struct {
	Version   int      `json:"version"`
	Fleet     fleet.ID `json:"fleet"`
	Name      string   `json:"name"` // fleet name
	Addresses []string `json:"addresses"`
	Account   Account  `json:"account"`

	// Keys holds the public keys of the current and the previous login. The record is written
	// before the credential, so after an interruption the credential may still have the previous
	// key.
	Keys []string `json:"keys"`

	// Logins lists the logins since the last logout, oldest first. A replaced login keeps working,
	// so that its shells stay open.
	Logins []recordedLogin `json:"logins"`
}

type recordedLogin struct {
	Name  fleet.OperatorName `json:"name"`
	Key   string             `json:"key"` // public key
	Until fleet.Instant      `json:"until"`
}

func parseRecord(b []byte) (*loginRecord, error) {
	r := new(loginRecord)
	if err := wire.StrictJSON(b, r); err != nil {
		return nil, err
	}
	if r.Version != recordVersion || len(b) > maxRecord {
		return nil, fmt.Errorf("expected version %d and at most %d bytes", recordVersion, maxRecord)
	}
	if _, err := fleet.ParseID(string(r.Fleet)); err != nil {
		return r, err
	}
	return r, fleet.CheckName(r.Name)
}

func (d Dir) recordPath(name string) string { return d.Path("." + name + recordSuffix) }

// loadLoginRecord returns the login record of a context, or nil if it is missing or invalid. A context
// without a record is treated as an operator's credential, not a login.
func (d Dir) loadLoginRecord(name string) *loginRecord {
	b, _ := bounded.ReadFile(d.recordPath(name), maxRecord) // after a read error, parsing fails too
	if r, err := parseRecord(b); err == nil {
		return r
	}
	return nil
}

// IsLogin reports whether a context holds a login from single sign-on.
func (d Dir) IsLogin(name string) bool {
	cred, err := identity.LoadCredential(d.Path(name))
	r := d.loadLoginRecord(name)
	return err == nil && r != nil && slices.Contains(r.Keys, cred.Key.Public().Text())
}

func (d Dir) exists(name string) bool {
	_, err := os.Lstat(d.Path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// logins returns the contexts that hold a login or were logged out of, the latest login first.
func (d Dir) logins() (names []string) {
	entries, _ := os.ReadDir(string(d)) // the directory does not exist before the first login
	at := map[string]time.Time{}
	for _, entry := range entries {
		name, ok := strings.CutSuffix(strings.TrimPrefix(entry.Name(), "."), recordSuffix)
		if !ok {
			continue
		}
		info, err := entry.Info()
		if err != nil || d.loadLoginRecord(name) == nil {
			continue
		}
		if d.exists(name) && !d.IsLogin(name) {
			continue // another credential has taken the name
		}

		names = append(names, name)
		at[name] = info.ModTime()
	}

	slices.SortStableFunc(names, func(a, b string) int { return at[b].Compare(at[a]) })
	return names
}

// loggedOut reports whether the user has logged out of a context, which leaves a login record
// but no credential.
func (d Dir) loggedOut() bool {
	return slices.ContainsFunc(d.logins(), func(name string) bool { return !d.exists(name) })
}

// target returns the fleet of a context, or nil. It prefers the credential to the login
// record, because the credential's addresses are more recent.
func (d Dir) target(name string) *Target {
	if cred, err := identity.LoadCredential(d.Path(name)); err == nil {
		return targetOf(cred)
	}
	if r := d.loadLoginRecord(name); r != nil {
		return &Target{Fleet: r.Fleet, Name: r.Name, Addresses: r.Addresses}
	}
	return nil
}

// Recall finds the fleet for single sign-on when no host is given. It tries these sources in order,
// and returns nil if none of them identifies a fleet:
//
//  1. The context that the user has named in l.Context.
//  2. The selected credential, which may be zero.
//  3. The earlier logins on this machine, latest first.
//
// requiredFleet is the only fleet to accept, or empty for any. If l.Context is empty, Recall sets it
// to the context of an earlier login to the fleet, so that the new login replaces that one. For
// sources 2 and 3, it sets l.trusted to the credential whose pinned trust Guest will inherit.
func (l *Login) Recall(selected Choice, requiredFleet fleet.ID) (*Target, error) {
	if t := l.Dir.target(l.Context); t != nil {
		if !pinAllows(requiredFleet, t.Fleet) {
			return nil, fleet.Errorf(fleet.Conflict, "context %s belongs to fleet %s, not %s", l.Context, t.Fleet, requiredFleet)
		}
		return t, l.checkFree(t.Name, t.Fleet, nil)
	}

	t := l.recallFromCredential(selected, requiredFleet)
	if t == nil {
		t = l.recallFromLogins(l.Dir.logins(), requiredFleet)
	}
	if t == nil {
		return nil, nil
	}
	return t, l.checkFree(t.Name, t.Fleet, nil)
}

// recallFromCredential is source 2 of Recall. The credential is only a hint, so the result is nil
// if it is unreadable or belongs to another fleet.
func (l *Login) recallFromCredential(selected Choice, requiredFleet fleet.ID) *Target {
	cred, err := selected.Read()
	if err != nil || !pinAllows(requiredFleet, cred.Fleet) {
		return nil
	}
	l.trusted = selected.Path
	if l.Context != "" {
		return targetOf(cred)
	}

	// No context is named, so renew an earlier login to this fleet: the selected context if it is a
	// login, and otherwise the latest.
	earlier := l.Dir.logins()
	if slices.Contains(earlier, selected.Name) {
		earlier = []string{selected.Name}
	}
	if t := l.recallFromLogins(earlier, cred.Fleet); t != nil {
		return t
	}
	return targetOf(cred)
}

// recallFromLogins returns the fleet of the first context that requiredFleet allows, or nil. It
// updates l.Context and l.trusted as described at Recall.
func (l *Login) recallFromLogins(contexts []string, requiredFleet fleet.ID) *Target {
	for _, name := range contexts {
		if t := l.Dir.target(name); t != nil && pinAllows(requiredFleet, t.Fleet) {
			l.Context = cmp.Or(l.Context, name)
			l.trusted = l.Dir.Path(name)
			return t
		}
	}
	return nil
}

// Guest returns an unauthenticated client for single sign-on at a target, which verifies the voters
// with the pinned trust. It also returns the account of the context's last login, which may be zero.
func (l *Login) Guest(t *Target) (_ *client.Guest, last Account, _ error) {
	if err := os.MkdirAll(string(l.Dir), 0o700); err != nil {
		return nil, last, fmt.Errorf("create the credential directory: %w", err)
	}

	l.Context = cmp.Or(l.Context, t.Name) // choose the context now, so that a voter's reply cannot select another one
	if err := CheckName(l.Context); err != nil {
		return nil, last, err
	}

	if r := l.Dir.loadLoginRecord(l.Context); r != nil && r.Fleet == t.Fleet {
		last = r.Account
		l.trusted = "" // the context has its own pinned trust
	}

	// A new context inherits the pinned trust of the credential that identified the fleet.
	path := l.Dir.Path(l.Context)
	if l.trusted != "" {
		if err := copyPinnedTrust(l.trusted, path); err != nil {
			return nil, last, err
		}
	}
	l.trusted = path

	// The trust floor is the oldest list of voters to accept. Use the stricter of the two.
	if t.TrustFloor.Above(l.TrustFloor) {
		l.TrustFloor = t.TrustFloor
	}
	return client.NewGuest(t.Fleet, l.options(t.Addresses)), last, nil
}

// copyPinnedTrust copies the pinned trust of one credential file to another.
func copyPinnedTrust(from, to string) error {
	seen, err := os.ReadFile(trustFile(from))
	if err != nil {
		return nil //nolint:nilerr // there is nothing to inherit
	}
	return private.Replace(trustFile(to), seen, 0o600)
}

// save stores a credential. A single sign-on credential replaces the previous login.
func (l Login) save(name string, cred identity.Credential, until fleet.Instant) error {
	path := l.Dir.Path(name)
	if l.SSO == nil {
		return identity.SaveCredential(path, cred)
	}

	key := cred.Key.Public().Text()
	r := loginRecord{
		Version:   recordVersion,
		Fleet:     cred.Fleet,
		Name:      cred.Name,
		Addresses: cred.Addresses,
		Account:   *l.SSO,
		Keys:      []string{key},
	}
	old, err := identity.LoadCredential(path)
	replace := err == nil && l.Dir.IsLogin(name)
	if replace {
		r.Keys = append(r.Keys, old.Key.Public().Text())
		r.Logins = l.Dir.unexpiredLogins(name, l.Now())
	}
	r.Logins = append(r.Logins, recordedLogin{Name: cred.Operator, Key: key, Until: until})
	if len(r.Logins) > maxLogins {
		r.Logins = r.Logins[len(r.Logins)-maxLogins:]
	}

	// Write the record first. Without it, the new credential would not be recognized as a login.
	if err := l.Dir.saveLoginRecord(name, r); err != nil {
		return err
	}
	if replace {
		return overwriteCredential(path, cred)
	}
	return identity.SaveCredential(path, cred)
}

func (d Dir) saveLoginRecord(name string, r loginRecord) error {
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := private.Replace(d.recordPath(name), append(b, '\n'), 0o600); err != nil {
		return fmt.Errorf("save the login: %w", err)
	}
	return nil
}

// overwriteCredential replaces a credential that has a different key, which identity.SaveCredential
// refuses to do.
func overwriteCredential(path string, cred identity.Credential) error {
	b, err := identity.EncodeCredential(cred)
	if err != nil {
		return err
	}
	return private.Replace(path, append(b, '\n'), 0o600)
}

// unexpiredLogins returns the logins of a context that may still work.
func (d Dir) unexpiredLogins(name string, now time.Time) []recordedLogin {
	r := d.loadLoginRecord(name)
	if r == nil {
		return nil
	}
	return slices.DeleteFunc(r.Logins, func(l recordedLogin) bool { return int64(l.Until) <= now.Unix() })
}
