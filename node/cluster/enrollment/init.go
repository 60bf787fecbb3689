package enrollment

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/rmtree"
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

// A rollback lists the paths to remove if Init fails. It has only those that did not exist
// before. An existing agent key, for example, may belong to an interrupted enrollment.
type rollback struct {
	paths []string
}

// add lists a path that was just created.
func (r *rollback) add(path string) { r.paths = append(r.paths, path) }

// addIfMissing lists a path that is about to be created.
func (r *rollback) addIfMissing(path string) {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		r.add(path)
	}
}

// addDataDir lists everything that Init is about to create in a data directory.
func (r *rollback) addDataDir(path string) {
	r.addIfMissing(path)

	dir := &Dir{path: path}
	names := []string{
		"keys", "blob", "gossip.keys", "trust.json", "peers.json", "fleet.json", "FORMAT", "journal", GenesisFile, MachineFile,
	}
	for _, name := range names {
		r.addIfMissing(dir.File(name))
	}
	for _, name := range []string{Agent, Quorum, Issuer} {
		r.addIfMissing(dir.File("keys/" + name + ".key"))
		r.addIfMissing(dir.File("keys/" + name + ".crt"))
	}
}

// undo removes the paths, newest first. It returns err, joined with any errors from that.
func (r *rollback) undo(err error) error {
	for _, path := range slices.Backward(r.paths) {
		err = errors.Join(err, rmtree.All(path))
	}
	return err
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

// removeUnfinishedInit removes the root key and credential left by an interrupted Init. That is
// safe because the fleet never had a member.
func removeUnfinishedInit(o *InitOptions) error {
	dir := &Dir{path: o.DataDir}
	if _, err := os.Lstat(dir.File("FORMAT")); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := os.Lstat(dir.File(GenesisFile)); err != nil {
		return nil // a join or restore was interrupted, or the host has run: the fleet exists
	}

	key, err := identity.ReadRootKeyFile(o.RootKeyPath)
	if err != nil {
		return nil // missing, or not a root key file
	}
	root, err := identity.VerifyRoot(key.Certificate, key.Fleet)
	if err != nil {
		return nil
	}
	if _, err := dir.Trust(root); err != nil {
		return nil // the key belongs to another fleet
	}

	if c, err := identity.LoadCredential(o.CredentialPath); err == nil && c.Fleet == key.Fleet {
		if err := os.Remove(o.CredentialPath); err != nil {
			return fmt.Errorf("remove the credential left by an interrupted init: %w", err)
		}
	}
	if err := os.Remove(o.RootKeyPath); err != nil {
		return fmt.Errorf("remove the root key left by an interrupted init: %w", err)
	}
	return nil
}

// maxLinks ends a loop of symbolic links.
const maxLinks = 40

// resolve follows the symbolic links in an absolute path, including dangling ones, which may
// point into the data directory that Init is about to create.
func resolve(path string) string { return resolveLinks(path, maxLinks) }

func resolveLinks(path string, links int) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}

	// Part of the path is missing. Resolve the parent, then follow the last element if it is a link.
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	parent = resolveLinks(parent, links)
	path = filepath.Join(parent, filepath.Base(path))

	to, err := os.Readlink(path)
	if err != nil || links == 0 {
		return path
	}
	if !filepath.IsAbs(to) {
		to = filepath.Join(parent, to)
	}
	return resolveLinks(to, links-1)
}

func within(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator))
}

// CheckRootKeyPath rejects a path inside the data directory.
func CheckRootKeyPath(dataDir, path string) error {
	data, err := filepath.Abs(dataDir)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	key, err := filepath.Abs(path)
	if err != nil {
		return fmt.Errorf("root key file: %w", err)
	}

	if within(resolve(data), resolve(key)) {
		return fleet.Errorf(fleet.Invalid,
			"the root key must not be in the data directory %s: anyone who stole this host would control the fleet", data).
			WithHint("specify a file outside it, preferably on removable media")
	}
	return nil
}

func checkAdvertise(addr string) error {
	ap, err := netip.ParseAddrPort(addr)
	if err != nil || ap.Port() == 0 || ap.Addr().IsUnspecified() || ap.Addr().Zone() != "" {
		return fleet.Errorf(fleet.Invalid, "invalid advertised address %.100q: expected IP:PORT", addr).
			WithHint("use --advertise IP:PORT, for example --advertise 10.0.0.5:7790")
	}
	return nil
}
