package enrollment

// This file reads and writes the host's keys and certificates, under keys/ in its data directory.
// Spares are second copies of such files, from which a damaged one can be repaired.

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// SaveNodeRecord replaces the host's signed node record.
func (d *Dir) SaveNodeRecord(b []byte) error { return d.write("keys/node.record", b, 0o600) }

// Identity is one key of the host and its certificate chain, leaf first.
type Identity struct {
	Key   identity.PrivateKey
	Chain [][]byte // DER; for an issuer the issuer and the root certificate
}

// TLS returns the identity as a tls.Certificate.
func (i *Identity) TLS() tls.Certificate { return identity.TLSCertificate(i.Key, i.Chain...) }

// Names of the identities in keys/.
const (
	Agent  = "agent"
	Quorum = "quorum"
	Issuer = "issuer"
)

// loadKey reads the private key of an identity.
func (d *Dir) loadKey(name string) (identity.PrivateKey, error) {
	return identity.LoadKey(d.File("keys/" + name + ".key"))
}

// LoadIdentity reads a key and its chain. It returns fs.ErrNotExist if they are missing.
func (d *Dir) LoadIdentity(name string) (*Identity, error) {
	key, err := d.loadKey(name)
	if err != nil {
		return nil, err
	}
	b, err := os.ReadFile(d.File("keys/" + name + ".crt"))
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}

	id := &Identity{Key: key}
	for {
		block, rest := pem.Decode(b)
		if block == nil {
			break
		}
		id.Chain = append(id.Chain, block.Bytes)
		b = rest
	}
	if len(id.Chain) < 2 {
		return nil, fleet.Errorf(fleet.Corrupt, "%s does not contain a certificate chain", d.File("keys/"+name+".crt")).WithHint(repairHint)
	}
	return id, nil
}

// LoadOrCreateKey reads a key, or generates and saves a new one.
func (d *Dir) LoadOrCreateKey(name string) (identity.PrivateKey, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	path := d.File("keys/" + name + ".key")
	key, err := identity.LoadKey(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}

	key, err = identity.GenerateKey()
	if err != nil {
		return key, err
	}
	if err := identity.SaveKey(path, key); err != nil {
		return key, err
	}
	return key, d.updateSpares("keys/" + name + ".key")
}

// SaveChain replaces the certificate chain of an identity.
func (d *Dir) SaveChain(name string, chain ...[]byte) error {
	var b bytes.Buffer
	for _, der := range chain {
		if err := pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: der}); err != nil {
			return fmt.Errorf("encode certificate: %w", err)
		}
	}
	return d.write("keys/"+name+".crt", b.Bytes(), 0o600)
}
