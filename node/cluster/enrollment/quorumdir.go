package enrollment

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// This file manages a quorum member's files in the data directory: activating a new issuing
// key, and leaving the quorum.

// NextIssuer is a certified issuing key that is pending until a trust.json lists it.
const NextIssuer = "issuer-next"

// UseNextIssuer replaces the current issuing key with the pending one. If it is interrupted,
// LoadIssuer finishes the job.
func (d *Dir) UseNextIssuer() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, ext := range []string{".crt", ".key"} {
		if err := os.Rename(d.File("keys/"+NextIssuer+ext), d.File("keys/"+Issuer+ext)); err != nil {
			return fmt.Errorf("activate the new issuing key: %w", err)
		}
	}
	return d.updateSpares("keys/issuer.crt", "keys/issuer.key")
}

// HasQuorumIdentity reports whether the quorum key and its certificate are intact, and match.
func (d *Dir) HasQuorumIdentity() bool {
	_, err := d.loadKey(Quorum)
	return err == nil && d.checkChainFor(d.File("keys/quorum.crt"), Quorum) == nil
}

// LoadIssuer reads the issuing key and its certificate.
func (d *Dir) LoadIssuer() (*Identity, error) {
	id, err := d.LoadIdentity(Issuer)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(id.Chain[0])
	if err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "%s: %w", d.File("keys/"+Issuer+".crt"), err)
	}
	certified, err := identity.CertificateKey(leaf)
	if err != nil {
		return nil, err
	}
	if certified == id.Key.Public() {
		return id, nil
	}

	// UseNextIssuer may have been interrupted between renaming the certificate and the key.
	next, err := d.loadKey(NextIssuer)
	if err != nil || next.Public() != certified {
		return nil, fleet.Errorf(fleet.Corrupt, "the issuing certificate in %s does not match its key", d.File("keys"))
	}
	if err := os.Rename(d.File("keys/"+NextIssuer+".key"), d.File("keys/"+Issuer+".key")); err != nil {
		return nil, fmt.Errorf("activate the new issuing key: %w", err)
	}
	if err := d.updateSpares("keys/issuer.key"); err != nil {
		return nil, err
	}
	return d.LoadIdentity(Issuer)
}

// Files that remain after a host leaves the quorum.
const (
	RetiredFile = "retired.json"
	RetiredDir  = "quorum.retired" // the archived Raft log
)

// Retired records that the host is no longer a quorum member.
type Retired struct {
	Version int    `json:"version"` // always 1
	Message string `json:"message"` // human-readable reason

	// Fenced means that the fleet was force-recovered without this host, whose log may hold the
	// only copy of some entries.
	Fenced bool `json:"fenced"`

	At   fleet.Instant `json:"at"`
	Done bool          `json:"done"` // false while the keys and log are still in place
}

// Retired reads RetiredFile. It returns nil if the host is a quorum member or never was one.
func (d *Dir) Retired() (*Retired, error) {
	var r Retired
	err := d.readJSON(RetiredFile, &r)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case r.Version != 1:
		return nil, fleet.Errorf(fleet.Corrupt, "%s has version %d; this release supports version 1", d.File(RetiredFile), r.Version)
	}
	return &r, nil
}

// Retire cleans up after the host leaves the quorum. It deletes the quorum keys and
// certificates, so that rejoining creates new ones, and archives the log in place of any
// earlier archive. The log must never be reused, because entries committed since may
// contradict it. Retire records its intent first, so that an interruption is completed by
// FinishRetiring and not mistaken for data loss.
func (d *Dir) Retire(r Retired) error {
	r.Version = 1
	r.Done = false
	if err := d.writeJSON(RetiredFile, &r, 0o600); err != nil {
		return err
	}
	return d.FinishRetiring()
}

// fencedMark is a marker file that protects an archived Raft log from being overwritten. That
// log may be the only record of the changes lost in a restore.
const fencedMark = "/fenced"

// FinishRetiring completes any remaining steps of Retire.
func (d *Dir) FinishRetiring() error {
	r, err := d.Retired()
	if err != nil {
		return err
	}
	if r == nil || r.Done {
		return nil
	}

	if _, err := os.Lstat(d.File("quorum")); err == nil {
		if err := d.archiveLog(); err != nil {
			return fmt.Errorf("archive the log: %w", err)
		}
	}
	if r.Fenced {
		if err := os.WriteFile(d.File(RetiredDir+fencedMark), nil, 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("archive the log: %w", err)
		}
	}

	if err := RemoveOwn(d.path, "facts", "once-runs"); err != nil {
		return fmt.Errorf("remove inventory data: %w", err)
	}
	if err := d.removeVoterKeys(); err != nil {
		return fmt.Errorf("remove the voter keys: %w", err)
	}

	r.Done = true
	return d.writeJSON(RetiredFile, r, 0o600)
}

func (d *Dir) removeVoterKeys() error {
	d.mu.Lock() // or ReplenishSpares could leave a copy behind
	defer d.mu.Unlock()

	for _, name := range []string{Quorum, Issuer, NextIssuer} {
		for _, ext := range []string{".crt", ".key"} {
			if err := os.Remove(d.File("keys/" + name + ext)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			if err := d.removeSpare("keys/" + name + ext); err != nil {
				return err
			}
		}
	}
	return nil
}

// archiveLog moves the Raft log to RetiredDir.
func (d *Dir) archiveLog() error {
	archive := d.File(RetiredDir)

	// Delete the previous archive, unless it is fenced.
	if _, err := os.Lstat(d.File(RetiredDir + fencedMark)); err != nil {
		if err := RemoveOwn(d.path, RetiredDir); err != nil {
			return err
		}
	}

	// An earlier archive that still exists is fenced or contains the user's files, so keep it.
	if _, err := os.Lstat(archive); err == nil {
		if err := os.Rename(archive, archive+"-"+rand.Text()[:8]); err != nil {
			return err
		}
	}
	return os.Rename(d.File("quorum"), archive)
}

// ForgetRetired removes RetiredFile when the host rejoins the quorum.
func (d *Dir) ForgetRetired() error {
	if err := os.Remove(d.File(RetiredFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", RetiredFile, err)
	}
	return nil
}
