// Package agekeys creates and reads the age keys that encrypt backups and session recordings.
package agekeys

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/savedtext"
)

// maxWorkFactor caps the scrypt work factor (log2) at 1 GiB of memory. Without a cap, the
// backup file would control the cost.
const maxWorkFactor = 20

// MaxKeyFile bounds the files that name recipients and identities, in bytes.
const MaxKeyFile = 64 << 10

// ThrowawayRecipient returns the recipient of a key that is not kept. It is only for dry runs.
func ThrowawayRecipient() (string, error) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return "", err
	}
	return key.Recipient().String(), nil
}

// GenerateKey writes a new age key to path and returns its recipient. If the file
// already holds a key, it returns that key's recipient.
func GenerateKey(path string, now time.Time) (recipient string, created bool, _ error) {
	if _, err := os.Lstat(path); err == nil {
		recipient, err = recipientOf(path)
		return recipient, false, err
	}

	key, err := age.GenerateX25519Identity()
	if err != nil {
		return "", false, err
	}
	content := fmt.Appendf(nil, "# created: %s\n# public key: %s\n%s\n", now.Format(time.RFC3339), key.Recipient(), key)

	// An interruption must not leave an empty key file, which a second attempt would refuse.
	tmpPath, err := private.WriteTemp(path, content, 0o600)
	if err != nil {
		return "", false, fleet.Errorf(fleet.Invalid, "write the key: %w", err)
	}
	if err := RenameNoReplace(tmpPath, path); err != nil {
		return "", false, errors.Join(fmt.Errorf("write the key: %w", err), os.Remove(tmpPath))
	}
	return key.Recipient().String(), true, nil
}

// recipientOf returns the public key for an existing key file.
func recipientOf(path string) (string, error) {
	b, err := readKeyFile(path)
	if err != nil {
		return "", err
	}

	all, err := age.ParseIdentities(bytes.NewReader(b))
	if err == nil && len(all) == 1 {
		if key, ok := all[0].(*age.X25519Identity); ok {
			return key.Recipient().String(), nil
		}
	}
	return "", fleet.Errorf(fleet.Conflict, "%s already exists and does not contain a single age X25519 key", path).
		WithHint("choose a new file name; existing files are never overwritten")
}

// Identities reads the age private keys in a file.
func Identities(path string) ([]age.Identity, error) {
	b, err := readKeyFile(path)
	if err != nil {
		return nil, err
	}
	all, err := age.ParseIdentities(bytes.NewReader(b))
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%s does not contain an age private key", path).
			WithHint("specify a file written by fleet backup keygen or age-keygen")
	}
	return all, nil
}

// readKeyFile returns the text of a key file, whose comments can be in any code page.
func readKeyFile(path string) ([]byte, error) {
	b, err := bounded.ReadFile(path, MaxKeyFile)
	if err != nil {
		return nil, err
	}
	text, err := savedtext.Transcode(b)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
	}
	return text, nil
}

// PassphraseIdentity returns the identity for a passphrase, with a limit on the work that a backup can demand.
func PassphraseIdentity(phrase []byte) ([]age.Identity, error) {
	i, err := age.NewScryptIdentity(string(phrase))
	if err != nil {
		return nil, fmt.Errorf("passphrase: %w", err)
	}
	i.SetMaxWorkFactor(maxWorkFactor)
	return []age.Identity{i}, nil
}

// RenameNoReplace durably moves a file to path, which must not exist. It uses a hard link,
// which fails if path has been created meanwhile. On file systems without hard links, as on
// USB drives, it falls back to a rename.
func RenameNoReplace(tmpPath, path string) error {
	err := os.Link(tmpPath, path)
	if err == nil {
		err = os.Remove(tmpPath)
	} else if _, statErr := os.Lstat(path); errors.Is(statErr, fs.ErrNotExist) {
		err = os.Rename(tmpPath, path)
	}
	if err != nil {
		return err
	}

	// Some file systems cannot fsync a directory.
	if err := private.SyncDir(filepath.Dir(path)); err != nil && !errors.Is(err, syscall.EINVAL) {
		return err
	}
	return nil
}
