package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
)

// maxPrivateFile is the size limit of a key file, in bytes.
const maxPrivateFile = 256 << 10

const pemType = "PRIVATE KEY" // PKCS#8

// SaveKey writes k to a new file with mode 0600 as PKCS#8 PEM, and syncs it. If the file
// exists, it returns a Conflict error, because overwriting a key would destroy an identity.
func SaveKey(path string, k PrivateKey) error {
	if k.key == nil {
		return fmt.Errorf("save key %s: missing key", path)
	}
	der, err := x509.MarshalPKCS8PrivateKey(k.key())
	if err != nil {
		return fmt.Errorf("save key %s: %w", path, err)
	}

	content := pem.EncodeToMemory(&pem.Block{Type: pemType, Bytes: der})
	if err := writeNew(path, content); err != nil {
		return saveError("key", path, err)
	}
	return nil
}

// LoadKey reads a file written by SaveKey. The error is of kind Invalid if other users can
// read the file, and Corrupt if it is malformed. For a missing file it wraps os.ErrNotExist.
func LoadKey(path string) (PrivateKey, error) {
	b, err := readPrivate(path, false)
	if err != nil {
		return PrivateKey{}, err
	}

	block, rest := pem.Decode(b)
	if block == nil || block.Type != pemType || len(rest) != 0 {
		return PrivateKey{}, fleet.Errorf(fleet.Corrupt, "key file %s is not one PKCS#8 PEM block", path)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		// Omit the parser's error, which may quote key material.
		return PrivateKey{}, fleet.Errorf(fleet.Corrupt, "key file %s is corrupt", path)
	}
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return PrivateKey{}, fleet.Errorf(fleet.Corrupt, "key file %s does not contain an Ed25519 key", path)
	}
	return privateKey(key), nil
}

// readPrivate reads a file that holds a secret. Unless loose is set, it rejects a group- or
// world-readable file, whose key may already be compromised.
func readPrivate(path string, loose bool) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read private file: %w", err)
	}
	defer f.Close()

	// Check the open file instead of the path, so that the checks apply to what is read.
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("read private file: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, fleet.Errorf(fleet.Invalid, "%s is not a regular file", path)
	}
	if !loose {
		why, err := private.Exposed(f)
		if err != nil {
			return nil, fmt.Errorf("read private file: %w", err)
		}
		if why != "" {
			return nil, fleet.Errorf(fleet.Invalid, "%s contains a secret, but %s", path, why).
				WithHint("if nobody else has read it, run: %s", private.RepairCommand(path))
		}
	}

	b, err := bounded.ReadInput(path, f, maxPrivateFile)
	if err != nil {
		return nil, fmt.Errorf("read private file: %w", err)
	}
	return b, nil
}

// writeNew atomically creates a file with mode 0600. It fails if the file exists.
func writeNew(path string, data []byte) error {
	tmp, err := private.WriteTemp(path, data, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(tmp)

	// A hard link, unlike a rename, fails when the name is taken.
	err = os.Link(tmp, path)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		// The file system has no hard links (such as vfat on a USB drive). Create the file with O_EXCL
		// and write it in place.
		err = writeInPlace(path, data)
	}
	if err != nil {
		return err
	}
	return private.SyncDir(filepath.Dir(path))
}

func writeInPlace(path string, data []byte) error {
	f, err := private.Create(path)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// saveError wraps a write error, with specific advice for the common causes.
func saveError(what, path string, err error) error {
	if errors.Is(err, fs.ErrExist) {
		return fleet.Errorf(fleet.Conflict, "%s file %s already exists and will not be overwritten", what, path).
			WithHint("choose another path, or move the old file away if it is no longer needed")
	}
	if errno.Is(err, syscall.ENOSPC) {
		return fleet.Errorf(fleet.Conflict, "cannot write %s file %s: the disk is full", what, path).
			WithHint("free some space and run the command again")
	}

	// Replace the error, which names a temporary file that the user would not recognize.
	if errors.Is(err, fs.ErrNotExist) {
		return fleet.Errorf(fleet.NotFound, "cannot write %s file %s: directory %s does not exist", what, path, filepath.Dir(path)).
			WithHint("create the directory, or mount its file system")
	}
	return fmt.Errorf("save %s %s: %w", what, path, err)
}
