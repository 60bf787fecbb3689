package identity

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
)

// agentFileVersion is the version of a root key file without a key. ssh-agent holds the key, and
// the file has what signing needs besides: the certificate and the record of signed versions.
const agentFileVersion = 3

// Public returns the file's root key. The file must have been activated.
func (f *RootKeyFile) Public() fleet.PublicKey { return f.Succession.Key(f.First) }

// CreateAgentFile writes a copy of the file without its secrets. An agent file for the same key
// is kept, because it may have recorded later signatures. Any other file is a Conflict.
func (f *RootKeyFile) CreateAgentFile(path string) error {
	_, raw, err := readRootKeyFile(f.Path)
	if err != nil {
		return err
	}
	raw.Version = agentFileVersion
	raw.Key = nil
	raw.Sealed = ""
	raw.Inherited = nil

	b, err := encodeFile(raw)
	if err != nil {
		return saveError("agent", path, err)
	}

	err = writeNew(path, b)
	if errors.Is(err, fs.ErrExist) {
		old, readErr := ReadRootKeyFile(path)
		if readErr == nil && old.InAgent && old.Public() == f.Public() {
			return nil
		}
	}
	if err != nil {
		return saveError("agent", path, err)
	}
	return nil
}

// EncodeOpenSSH returns the key in OpenSSH's format, encrypted unless passphrase is empty.
func EncodeOpenSSH(k PrivateKey, comment string, passphrase []byte) ([]byte, error) {
	if k.key == nil {
		return nil, errors.New("export key: missing key")
	}

	var block *pem.Block
	var err error
	if len(passphrase) > 0 {
		block, err = ssh.MarshalPrivateKeyWithPassphrase(k.key(), comment, passphrase)
	} else {
		block, err = ssh.MarshalPrivateKey(k.key(), comment)
	}
	if err != nil {
		return nil, fmt.Errorf("export key: %w", err)
	}
	return pem.EncodeToMemory(block), nil
}

// SaveOpenSSH writes the result of EncodeOpenSSH to a new file with mode 0600.
func SaveOpenSSH(path string, encoded []byte) error {
	if err := writeNew(path, encoded); err != nil {
		return saveError("key", path, err)
	}

	// Some file systems ignore the mode, which shows only once the file exists.
	if _, err := readPrivate(path, false); err != nil {
		refused := fleet.Errorf(fleet.Invalid, "%w", err).WithHint("choose a file system that supports permissions")
		return errors.Join(refused, os.Remove(path))
	}
	return nil
}
