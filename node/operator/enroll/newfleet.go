package enroll

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
)

// NewFleet describes a fleet to create.
type NewFleet struct {
	Name        string
	Voters      []string // names of targets
	Operator    fleet.OperatorName
	RootKeyPath string
	Credentials credentials.Dir // gets a context that is named after the fleet

	AdvertiseSSH bool // the voters advertise the addresses at which ssh reaches them

	// NewPassphrase returns the passphrase for a new root key. If it is nil, the key has none.
	NewPassphrase func() ([]byte, error)

	// These open the files of an earlier run.
	OpenRootKey func() (*identity.RootKeyFile, identity.PrivateKey, error)
	Unlock      func(context.Context, *identity.Credential) error
}

func (n *NewFleet) credentialPath() string { return n.Credentials.Path(n.Name) }
func (n *NewFleet) pendingPath() string    { return n.Credentials.Path("." + n.Name + ".enroll") }

// A creation is how far a new fleet has got, in this run and earlier ones.
type creation struct {
	*NewFleet
	voters     []*host
	firstVoter *host
	voterCount int // how many hosts vote, once that is known

	rootFile   *identity.RootKeyFile // nil until the key exists
	root       identity.PrivateKey
	passphrase []byte

	pending  *pendingFleet // set if an earlier run was interrupted
	finished bool          // the fleet has run with at least one voter
}

// loadCreation reads what earlier runs have left on this machine. It makes all prompts, so that
// the rest of the run is unattended.
func (e *enrollment) loadCreation(ctx context.Context) error {
	voters, err := selectVoters(e.hosts, e.New.Voters)
	if err != nil {
		return err
	}
	e.creation = &creation{NewFleet: e.New, voters: voters}
	e.CredentialPath = e.New.credentialPath()

	if _, err := os.Lstat(e.New.RootKeyPath); errors.Is(err, fs.ErrNotExist) {
		return e.creation.begin()
	}
	e.Credential, err = e.creation.resume(ctx)
	return err
}

// begin prepares for a fleet that has no root key yet. It writes nothing.
func (c *creation) begin() (err error) {
	if _, err := os.Lstat(c.credentialPath()); err == nil {
		return fleet.Errorf(fleet.Conflict, "you already have a fleet named %s, and %s is not its root key", c.Name, c.RootKeyPath).
			WithHint("to add hosts to it, omit --new, --root-key and --voters; otherwise choose another name")
	}
	if _, err := os.Stat(filepath.Dir(c.RootKeyPath)); err != nil {
		return fmt.Errorf("the directory for the root key: %w", err)
	}

	if c.NewPassphrase != nil {
		c.passphrase, err = c.NewPassphrase()
	}
	return err
}

// resume opens the root key of an earlier run, and returns its credential. That is empty if the run
// stopped between writing the two.
func (c *creation) resume(ctx context.Context) (_ identity.Credential, err error) {
	var none identity.Credential

	c.rootFile, c.root, err = c.OpenRootKey()
	if err != nil {
		return none, err
	}
	c.pending, err = readPending(c.pendingPath())
	if err != nil {
		return none, err
	}
	c.finished = c.pending == nil || c.pending.Fleet != c.rootFile.Fleet

	if _, err := os.Lstat(c.credentialPath()); errors.Is(err, fs.ErrNotExist) {
		if c.finished {
			return none, c.otherFleetError()
		}
		return none, nil
	}

	credential, err := identity.LoadCredential(c.credentialPath())
	if err != nil {
		return none, err
	}
	if credential.Fleet != c.rootFile.Fleet {
		return none, c.otherFleetError()
	}
	if err := c.Unlock(ctx, &credential); err != nil {
		return none, err
	}
	return credential, nil
}

func (c *creation) otherFleetError() error {
	return fleet.Errorf(fleet.Conflict, "%s is the root key of an existing fleet, %s (%s)", c.RootKeyPath, c.rootFile.Name, c.rootFile.Fleet).
		WithHint("for a new fleet, name a new file; if you have lost this fleet's credential, run: fleet login HOST --root-key %s", c.RootKeyPath)
}
