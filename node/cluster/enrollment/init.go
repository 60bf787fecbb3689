package enrollment

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/bootstrap"
)

// InitOptions configures Init.
type InitOptions struct {
	DataDir string
	Name    string // the fleet's name

	// RootKeyPath is where the root key is written. It must be outside DataDir, or stealing the
	// host would give control of the whole fleet.
	RootKeyPath string
	Passphrase  []byte // protects the root-key file when not empty

	NodeName  string // this host's name
	Advertise string // "ip:port" at which other hosts reach this one

	Operator       fleet.OperatorName // the first operator
	CredentialPath string             // where the first operator's key is written

	Now func() time.Time
}

// InitResult describes the fleet that Init created.
type InitResult struct {
	Fleet          fleet.ID
	Name           string
	Node           fleet.NodeID
	NodeName       string
	RootKeyPath    string
	Root           fleet.PublicKey
	CredentialPath string
	Credential     identity.Credential
}

// GenesisFile is where Init leaves log entry 1 for the first start of the host.
const GenesisFile = "genesis"

// Init creates a fleet with a new root key, a first operator, and this host as the only voter.
// On error it cleans up, so that it can be retried.
func Init(_ context.Context, o InitOptions) (*InitResult, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if err := checkInit(&o); err != nil {
		return nil, err
	}

	// Clean up after an interrupted Init first, so that its files do not count as conflicts.
	if err := removeUnfinishedInit(&o); err != nil {
		return nil, err
	}
	if err := o.refuseExisting("root key file", o.RootKeyPath); err != nil {
		return nil, err
	}
	if err := o.refuseExisting("credential", o.CredentialPath); err != nil {
		return nil, err
	}

	var created rollback
	result, err := o.createFleet(&created)
	if err != nil {
		return nil, created.undo(err)
	}
	return result, nil
}

// createFleet writes the files of a new fleet, and lists them in created.
func (o *InitOptions) createFleet(created *rollback) (*InitResult, error) {
	created.addDataDir(o.DataDir)
	voter, err := PrepareFirstVoter(o.DataDir)
	if err != nil {
		return nil, err
	}

	now := o.Now()
	keys, err := createInitKeys(o.Name, now)
	if err != nil {
		return nil, err
	}
	newFleet := bootstrap.NewFleet{
		Name:            o.Name,
		RootCertificate: keys.rootDER,
		HostName:        o.NodeName,
		HostAddress:     o.Advertise,
		HostKeys:        voter.Keys,
		Operator:        o.Operator,
		OperatorKey:     keys.operator.Public(),
	}
	charter, err := newFleet.Sign(keys.root, now)
	if err != nil {
		return nil, err
	}
	info, err := voter.save(charter)
	if err != nil {
		return nil, err
	}

	// Write the two files outside the data directory only after the steps inside it have
	// succeeded. FORMAT, which marks the host as enrolled, comes last.
	if err := identity.CreateRootKeyFile(o.RootKeyPath, o.Name, keys.root, keys.rootDER, o.Passphrase, now); err != nil {
		return nil, err
	}
	created.add(o.RootKeyPath)

	credential := identity.Credential{
		Fleet:      info.Fleet,
		Name:       o.Name,
		Operator:   o.Operator,
		Key:        keys.operator,
		Addresses:  []string{o.Advertise},
		TrustFloor: identity.FirstTrustFloor,
	}
	created.addIfMissing(filepath.Dir(o.CredentialPath))
	if err := saveFirstCredential(o.CredentialPath, credential); err != nil {
		return nil, err
	}
	created.add(o.CredentialPath)

	if err := voter.dir.markEnrolled(info); err != nil {
		return nil, err
	}

	return &InitResult{
		Fleet:          info.Fleet,
		Name:           o.Name,
		Node:           info.Node,
		NodeName:       o.NodeName,
		RootKeyPath:    o.RootKeyPath,
		Root:           keys.root.Public(),
		CredentialPath: o.CredentialPath,
		Credential:     credential,
	}, nil
}

// initKeys holds the keys of a new fleet that are stored outside the data directory.
type initKeys struct {
	root     identity.PrivateKey
	rootDER  []byte // the root certificate
	operator identity.PrivateKey
}

func createInitKeys(fleetName string, now time.Time) (*initKeys, error) {
	root, err := identity.GenerateKey()
	if err != nil {
		return nil, err
	}
	rootDER, err := identity.NewRootCertificate(root, fleetName, now)
	if err != nil {
		return nil, err
	}

	operator, err := identity.GenerateKey()
	if err != nil {
		return nil, err
	}
	return &initKeys{root: root, rootDER: rootDER, operator: operator}, nil
}

func saveFirstCredential(path string, credential identity.Credential) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("create the credential's directory: %w", err)
	}

	err := identity.SaveCredential(path, credential)
	if fleet.KindOf(err) == fleet.Conflict {
		return fleet.Errorf(fleet.Conflict, "%w", err).
			WithHint("write it elsewhere with --credential FILE, or move the old one away")
	}
	return err
}

// checkInit validates the options. It changes nothing.
func checkInit(o *InitOptions) error {
	if err := fleet.CheckName(o.Name); err != nil {
		return err
	}
	if err := fleet.CheckNodeName(o.NodeName); err != nil {
		return err
	}
	if _, err := fleet.ParseOperatorName(string(o.Operator)); err != nil {
		return err
	}
	if err := checkAdvertise(o.Advertise); err != nil {
		return err
	}

	if o.RootKeyPath == "" {
		return fleet.Errorf(fleet.Invalid, "no path specified for the root key, which is required to add, remove or recover voters").
			WithHint("specify --root-key FILE, preferably on removable media")
	}
	if o.CredentialPath == "" {
		return fleet.Errorf(fleet.Invalid, "no path specified for the first operator's credential").
			WithHint("specify --credential FILE")
	}

	// Check this before the root key and the credential. If the fleet already exists, so do those
	// files, and the user must not be told to move them.
	if err := refuseEnrolled(o.DataDir); err != nil {
		return err
	}
	return CheckRootKeyPath(o.DataDir, o.RootKeyPath)
}

// refuseExisting returns an error if the path of a file to create is taken.
func (o *InitOptions) refuseExisting(what, path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil // creating the file reports any other problem
	}
	if info.IsDir() {
		return fleet.Errorf(fleet.Conflict, "%s %s is a directory", what, path).
			WithHint("specify a new file, such as %s", filepath.Join(path, o.Name+".key"))
	}
	return fleet.Errorf(fleet.Conflict, "%s %s already exists", what, path).
		WithHint("specify another path, or move the existing file")
}

func checkAdvertise(addr string) error {
	ap, err := netip.ParseAddrPort(addr)
	if err != nil || ap.Port() == 0 || ap.Addr().IsUnspecified() || ap.Addr().Zone() != "" {
		return fleet.Errorf(fleet.Invalid, "invalid advertised address %.100q: expected IP:PORT", addr).
			WithHint("use --advertise IP:PORT, for example --advertise 10.0.0.5:7790")
	}
	return nil
}
