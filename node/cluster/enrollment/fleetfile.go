package enrollment

// This file handles fleet.json, which records the fleet and the host that a data directory belongs
// to.

import (
	"errors"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// Fleet is the content of fleet.json.
type Fleet struct {
	Version         int          `json:"version"` // always 1
	Fleet           fleet.ID     `json:"fleet"`
	Name            string       `json:"name"` // the fleet's name
	Node            fleet.NodeID `json:"node"`
	NodeName        string       `json:"node_name"`
	RootCertificate []byte       `json:"root_certificate"` // DER
	RootKey         []byte       `json:"root_key"`         // the 32-byte public key
}

// Root returns the root public key.
func (f *Fleet) Root() fleet.PublicKey {
	var k fleet.PublicKey
	copy(k[:], f.RootKey)
	return k
}

// readFleet reads and validates fleet.json.
func (d *Dir) readFleet() (*Fleet, error) {
	var f Fleet
	if err := d.readJSON("fleet.json", &f); err != nil {
		return nil, err
	}
	if err := f.validate(d.File("fleet.json")); err != nil {
		return nil, err
	}
	return &f, nil
}

// validate checks the content of the fleet.json at path.
func (f *Fleet) validate(path string) error {
	if f.Version != 1 {
		return fleet.Errorf(fleet.Corrupt, "%s has version %d; this release supports version 1", path, f.Version)
	}
	root, err := identity.VerifyRoot(f.RootCertificate, f.Fleet)
	if err != nil || len(f.RootKey) != len(root) || f.Root() != root {
		return fleet.Errorf(fleet.Corrupt, "%s is corrupt: its root key does not belong to fleet %.40q", path, f.Fleet).WithHint(repairHint)
	}
	if _, err := fleet.ParseNodeID(string(f.Node)); err != nil {
		return fleet.Errorf(fleet.Corrupt, "%s is corrupt: %w", path, err).WithHint(repairHint)
	}
	return nil
}

// ReadEnrolledFleet returns the fleet that a data directory's host belongs to, or nil if the host is
// not, or no longer, a member.
func ReadEnrolledFleet(path string) (*Fleet, error) {
	d, f, err := OpenDir(path)
	if errors.Is(err, ErrNotEnrolled) || errors.Is(err, ErrLeft) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	// OpenDir succeeds for a host that an operator removed.
	gone, err := d.Gone()
	if err != nil {
		return nil, err
	}
	if gone != nil {
		return nil, nil
	}
	return f, nil
}

// refuseEnrolled returns an error if the directory belongs to a current fleet member.
func refuseEnrolled(path string) error {
	f, err := ReadEnrolledFleet(path)
	if err != nil {
		return err
	}
	if f == nil {
		return nil
	}
	return f.AlreadyEnrolledError(path)
}

// Alone reports whether the host in a data directory is its fleet's only voter.
func (f *Fleet) Alone(path string) bool {
	dir := &Dir{path: path}
	trust, err := dir.Trust(f.Root())
	return err == nil && len(trust.Voters) == 1 && trust.HasVoter(f.Node)
}

// AlreadyEnrolledError returns the error for enrolling a data directory that already belongs
// to a fleet.
func (f *Fleet) AlreadyEnrolledError(path string) error {
	e := fleet.Errorf(fleet.Conflict, "%s already contains host %s of fleet %s (%s)", path, f.NodeName, f.Name, f.Fleet)
	if !f.Alone(path) {
		return e.WithHint("check it with fleet status; to move this host to another fleet, run fleet leave, then repeat this command")
	}
	return e.WithHint("this host is that fleet's only voter. Run fleet init on one host only, and fleet join on the others.\n"+
		"If fleet node ls shows no other host, delete this fleet and its credential, then repeat this command:\n"+
		"fleet uninstall --purge --force && fleet context rm %s", f.Name)
}

// SaveName records the host's new name.
func (d *Dir) SaveName(f *Fleet, name string) error {
	next := *f
	next.NodeName = name
	return d.writeJSON("fleet.json", &next, 0o600)
}
