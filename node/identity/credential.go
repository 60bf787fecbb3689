package identity

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

// Credential holds what an operator needs to connect and authenticate to a fleet.
type Credential struct {
	Fleet     fleet.ID
	Name      string // fleet name
	Operator  fleet.OperatorName
	Key       PrivateKey
	Addresses []string // "host:port" of quorum hosts, at least one

	// TrustFloor names the oldest version of the fleet's list of voters that the operator accepts.
	// It is zero if an earlier release wrote the credential.
	TrustFloor TrustFloor
}

// maxCredentialAddresses limits the addresses stored in a credential.
const maxCredentialAddresses = 32

// protectedVersion is the version of a credential whose key is protected. It has no new JSON
// fields, because earlier releases would reject those before they report the version.
const protectedVersion = 2

// maxProtectedKey is the size limit of an encoded protectedKey, in bytes.
const maxProtectedKey = 1 << 10

type credentialFile struct {
	Version   int      `json:"version"`
	Fleet     string   `json:"fleet"`
	Name      string   `json:"name"`
	Operator  string   `json:"operator"`
	Key       []byte   `json:"key"`       // version 1: the seed; version 2: a protectedKey
	Addresses []string `json:"addresses"` // the last one may encode the trust floor
}

// SaveCredential writes c with mode 0600. A file that exists is replaced only
// if it holds the same key for the same operator of the same fleet (so that
// addresses can be brought up to date); else the error is of kind Conflict.
// A protected key in that file stays as it is, as does a higher trust floor: see ReplaceCredential.
func SaveCredential(path string, c Credential) error {
	b, err := c.fileContent()
	if err != nil {
		return fmt.Errorf("save credential %s: %w", path, err)
	}

	err = writeNew(path, b)
	if errors.Is(err, fs.ErrExist) {
		old, loadErr := LoadCredential(path)
		if loadErr == nil && old.sameIdentity(c) {
			err = updateCredential(path, old, c)
		}
	}
	if err != nil {
		return saveError("credential", path, err)
	}
	return nil
}

func (c Credential) sameIdentity(other Credential) bool {
	return c.Fleet == other.Fleet && c.Operator == other.Operator && c.Key.Public() == other.Key.Public()
}

// updateCredential replaces old with c, without weakening its protection or its trust floor.
func updateCredential(path string, old, c Credential) error {
	// c may have been loaded before the passphrase was set.
	if old.Key.Protection() != Unprotected {
		c.Key = old.Key
	}
	if old.TrustFloor.Above(c.TrustFloor) {
		c.TrustFloor = old.TrustFloor
	}
	return replaceCredential(path, c)
}

// ReplaceCredential atomically replaces an existing file with c. It follows symbolic links, so
// that no copy with the former protection remains.
func ReplaceCredential(path string, c Credential) error {
	target, err := filepath.EvalSymlinks(path)
	if err == nil {
		err = replaceCredential(target, c)
	}
	if err != nil {
		return fmt.Errorf("save credential %s: %w", path, err)
	}
	return nil
}

func replaceCredential(path string, c Credential) error {
	b, err := c.fileContent()
	if err != nil {
		return err
	}
	return private.Replace(path, b, 0o600)
}

// EncodeCredential returns c, including its key, as one line that ParseCredential reads.
func EncodeCredential(c Credential) ([]byte, error) {
	file, err := c.file()
	if err != nil {
		return nil, fmt.Errorf("encode credential: %w", err)
	}
	return json.Marshal(file)
}

func (c Credential) fileContent() ([]byte, error) {
	file, err := c.file()
	if err != nil {
		return nil, err
	}
	return encodeFile(file)
}

func (c Credential) file() (*credentialFile, error) {
	if c.Key.IsZero() {
		return nil, errors.New("missing key")
	}

	// Earlier releases reject a file with an unknown field, so the trust floor cannot have its own.
	// It is encoded as an extra, invalid address, to which those releases simply fail to connect.
	addresses := withFloorAddress(c.Addresses, c.TrustFloor)

	file := &credentialFile{
		Version:   1,
		Fleet:     string(c.Fleet),
		Name:      c.Name,
		Operator:  string(c.Operator),
		Addresses: addresses,
	}
	if c.Key.protected == nil {
		file.Key = c.Key.seed()
	} else {
		file.Version = protectedVersion
		file.Key = wire.MustMarshal(c.Key.protected)
	}

	// Never write a file that could not be read back.
	_, err := file.credential()
	return file, err
}

// LoadCredential reads a file written by SaveCredential. The error is of kind Invalid if other
// users can read the file, and Corrupt if it is malformed. For a missing file it wraps
// os.ErrNotExist. A protected key is returned locked.
func LoadCredential(path string) (Credential, error) {
	const allowReadableByOthers = false
	b, err := readPrivate(path, allowReadableByOthers)
	if err != nil {
		return Credential{}, err
	}
	return ParseCredential(b, path)
}

// ParseCredential parses the content of a credential file. from names the source in errors.
func ParseCredential(b []byte, from string) (Credential, error) {
	var file credentialFile
	if err := wire.StrictJSON(b, &file); err != nil {
		return Credential{}, fleet.Errorf(fleet.Corrupt, "%s is not a credential: %w", from, explainWrongKind(b, err))
	}
	if file.Version != 1 && file.Version != protectedVersion {
		return Credential{}, fleet.Errorf(fleet.Invalid, "credential %s has version %d; this release supports versions 1 and 2",
			from, file.Version)
	}

	c, err := file.credential()
	if err != nil {
		return Credential{}, fleet.Errorf(fleet.Corrupt, "credential %s: %w", from, err)
	}
	return c, nil
}

// SaveSeenTrust caches a trust.json next to a credential, unless a newer one of the same root
// key is already cached.
func SaveSeenTrust(path string, root fleet.PublicKey, t *Trust) error {
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if held, err := ParseTrust(old, root); err == nil && !t.Replaces(held) {
		return nil
	}
	return private.Replace(path, t.Raw(), 0o600)
}

func (f *credentialFile) credential() (Credential, error) {
	c := Credential{Name: f.Name}
	var err error
	if c.Fleet, err = fleet.ParseID(f.Fleet); err != nil {
		return Credential{}, err
	}
	if err = fleet.CheckName(f.Name); err != nil {
		return Credential{}, err
	}
	if c.Operator, err = fleet.ParseOperatorName(f.Operator); err != nil {
		return Credential{}, err
	}
	if c.Key, err = f.key(); err != nil {
		return Credential{}, err
	}

	// The address that encodes the trust floor counts toward the maximum, but not the minimum.
	if c.Addresses, c.TrustFloor, err = splitFloorAddress(f.Addresses); err != nil {
		return Credential{}, err
	}
	if len(c.Addresses) == 0 || len(f.Addresses) > maxCredentialAddresses {
		return Credential{}, fmt.Errorf("%d addresses: expected 1 to %d", len(c.Addresses), maxCredentialAddresses)
	}
	for _, a := range c.Addresses {
		if err := CheckAddress(a); err != nil {
			return Credential{}, err
		}
	}
	return c, nil
}

func (f *credentialFile) key() (PrivateKey, error) {
	if f.Version != protectedVersion {
		if len(f.Key) != ed25519.SeedSize {
			return PrivateKey{}, fmt.Errorf("the key has %d bytes instead of %d", len(f.Key), ed25519.SeedSize)
		}
		return KeyFromSeed([32]byte(f.Key)), nil
	}

	p := new(protectedKey)
	err := decodeExact(f.Key, maxProtectedKey, "key", p)
	if err != nil || !p.valid() {
		// Omit err, which could quote a seed.
		return PrivateKey{}, errors.New("the protected key is corrupt")
	}
	return PrivateKey{protected: p}, nil
}
