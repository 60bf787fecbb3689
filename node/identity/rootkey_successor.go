package identity

import (
	"time"

	"fleet/node/fleet"
)

// successorVersion is the version of the file of a root key that is not the fleet's first.
const successorVersion = 2

// CreateSuccessorFile generates a key and writes it like CreateRootKeyFile. The file is useless
// until Activate is called.
func CreateSuccessorFile(path string, id fleet.ID, name string, passphrase []byte, now time.Time) (*RootKeyFile, PrivateKey, error) {
	key, err := GenerateKey()
	if err != nil {
		return nil, PrivateKey{}, err
	}

	file := &rootKeyFile{Version: successorVersion, Fleet: string(id), Name: name, Created: formatTime(now)}
	if err := createRootKeyFile(path, file, key, passphrase); err != nil {
		return nil, PrivateKey{}, err
	}
	f, err := ReadRootKeyFile(path)
	return f, key, err
}

// Activate stores the proof that the file's key is a root key. previous is the previous root
// key's file, or nil. Its highest trust.json version and epoch are carried over, so that the
// new key never reuses them.
func (f *RootKeyFile) Activate(s *Succession, inherited []byte, previous *RootKeyFile) error {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}

	raw.Certificate = s.Certificate
	raw.Inherited = inherited
	if previous != nil {
		raw.Trust = max(raw.Trust, previous.LastTrust)
		raw.Epoch = max(raw.Epoch, previous.Epoch)
	}
	if err := f.write(raw); err != nil {
		return err
	}

	// Reading the file back verifies the certificate, and fills in First and Succession.
	written, err := ReadRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	*f = *written
	return nil
}

// Check accepts the file if it holds t's root key, or a successor.
func (f *RootKeyFile) Check(t *Trust) error {
	if err := t.CheckRoot(f.Succession); err != nil {
		return fleet.Errorf(fleet.Denied, "%s: %w", f.Path, err)
	}
	return nil
}
