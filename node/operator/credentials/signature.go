package credentials

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
)

// SignFile signs the file at path with a credential's key and writes the signature file.
func SignFile(cred identity.Credential, path, signature string, now time.Time) error {
	digest, size, err := digestOf(path)
	if err != nil {
		return err
	}

	b, err := identity.SignFile(cred.Key, identity.FileSignature{
		Fleet:    cred.Fleet,
		Operator: cred.Operator,
		Digest:   digest,
		Size:     size,
		Made:     now.Unix(),
	})
	if err != nil {
		return err
	}

	if err := os.WriteFile(signature, b, 0o644); err != nil {
		return fleet.Errorf(fleet.Invalid, "write the signature: %w", err)
	}
	return nil
}

// VerifyFile checks that the signature file covers the file at path and was made with the key want.
func VerifyFile(want fleet.PublicKey, path, signature string) (s identity.FileSignature, _ error) {
	b, err := bounded.ReadFile(signature, identity.MaxFileSignature)
	if err != nil {
		return s, err
	}
	s, err = identity.ParseFileSignature(b)
	if err != nil {
		return s, err
	}
	if s.Key != want {
		return s, fleet.Errorf(fleet.Conflict, "%s was signed by %s with a different key, %s", path, s.Operator, s.Key.Text()).
			WithHint("if you trust that key, pass it with --key KEY")
	}

	digest, size, err := digestOf(path)
	if err != nil {
		return s, err
	}
	if digest != s.Digest || size != s.Size {
		return s, fleet.Errorf(fleet.Corrupt, "%s does not match the file that %s signed: its SHA-256 is %s, not %s",
			path, s.Operator, digest, s.Digest).
			WithHint("download the file and its signature again")
	}
	return s, nil
}

// digestOf returns the digest and size of a file.
func digestOf(path string) (_ fleet.Digest, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return fleet.Digest{}, 0, fleet.Errorf(fleet.NotFound, "%w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	h := sha256.New()
	if size, err = io.Copy(h, f); err != nil {
		return fleet.Digest{}, 0, fmt.Errorf("read %s: %w", path, err)
	}
	return fleet.Digest(h.Sum(nil)), size, nil
}
