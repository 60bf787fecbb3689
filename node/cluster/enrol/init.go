package enrol

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/rmtree"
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
func Init(_ context.Context, o InitOptions) (_ *InitResult, err error) {
	if err := checkInit(&o); err != nil {
		return nil, err
	}
	// On error, remove only the paths that did not exist before. An existing agent key, for
	// example, may belong to an interrupted enrollment.
	var undo []string
	removeOnError := func(paths ...string) {
		for _, path := range paths {
			if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
				undo = append(undo, path)
			}
		}
	}
	defer func() {
		if err != nil {
			for i := len(undo) - 1; i >= 0; i-- {
				err = errors.Join(err, rmtree.All(undo[i]))
			}
		}
	}()
	dir := &Dir{path: o.DataDir}
	removeOnError(dir.path, dir.File("keys"), dir.File("blob"), dir.File("gossip.keys"), dir.File("trust.json"), dir.File("peers.json"),
		dir.File("fleet.json"), dir.File("FORMAT"), dir.File("journal"), dir.File(GenesisFile), dir.File(MachineFile))
	for _, name := range []string{Agent, Quorum, Issuer} {
		removeOnError(dir.File("keys/"+name+".key"), dir.File("keys/"+name+".crt"))
	}
	if dir, err = createDir(o.DataDir); err != nil {
		return nil, err
	}
	now := o.Now()

	root, err := identity.GenerateKey()
	if err != nil {
		return nil, err
	}
	rootDER, err := identity.NewRootCertificate(root, o.Name, now)
	if err != nil {
		return nil, err
	}
	fleetID := fleet.IDOf(root.Public())
	keys := map[string]identity.PrivateKey{}
	for _, name := range []string{Agent, Quorum, Issuer} {
		if keys[name], err = dir.LoadOrCreateKey(name); err != nil {
			return nil, err
		}
	}
	node := fleet.NodeIDOf(keys[Agent].Public())
	if err := certify(dir, root, rootDER, keys, node, now); err != nil {
		return nil, err
	}

	operatorKey, err := identity.GenerateKey()
	if err != nil {
		return nil, err
	}
	trust, err := identity.SignTrust(root, identity.Trust{
		Fleet: fleetID, Epoch: 1, Version: 1, K: 1,
		Issuers:       []identity.TrustIssuer{{Node: node, Key: keys[Issuer].Public()}},
		Voters:        []identity.TrustVoter{{Node: node, Key: keys[Quorum].Public()}},
		FirstOperator: &identity.TrustOperator{Name: o.Operator, Key: operatorKey.Public()},
	})
	if err != nil {
		return nil, err
	}
	parsed, err := identity.ParseTrust(trust, root.Public())
	if err != nil {
		return nil, err
	}
	gossipKey := make([]byte, 32)
	rand.Read(gossipKey)
	genesis := identity.SignGenesis(root, identity.GenesisPayload{
		Trust: trust, RootCertificate: rootDER, FleetName: o.Name, GossipKey: gossipKey,
		Operator: fleet.Operator{Name: o.Operator, Keys: []fleet.PublicKey{operatorKey.Public()}, May: []string{"*"}, Created: now.UnixNano()},
		Node: fleet.Node{
			ID: node, Name: o.NodeName, Key: keys[Agent].Public(), Address: o.Advertise,
			AddressEpoch: uint32(now.Unix()), Enrolled: now.UnixNano(),
		},
	})
	for _, step := range []func() error{
		func() error { return dir.claim(o.Advertise) },
		func() error { return dir.SaveTrust(parsed) },
		func() error { return dir.SaveGossipKeys([][]byte{gossipKey}) },
		func() error { return dir.SavePeers([]Peer{{Node: node, Address: o.Advertise}}) },
		func() error { return dir.write(GenesisFile, genesis, 0o600) },
		func() error { return dir.createJournal(now.UnixNano()) },
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}

	// Write the two files outside the data directory only after the steps inside it have
	// succeeded. FORMAT, which marks the host as enrolled, comes last.
	if err := identity.CreateRootKeyFile(o.RootKeyPath, o.Name, root, rootDER, o.Passphrase, now); err != nil {
		return nil, err
	}
	undo = append(undo, o.RootKeyPath)
	removeOnError(filepath.Dir(o.CredentialPath))
	cred := identity.Credential{
		Fleet: fleetID, Name: o.Name, Operator: o.Operator, Key: operatorKey, Addresses: []string{o.Advertise},
		TrustFloor: identity.FirstTrustFloor,
	}
	if err := os.MkdirAll(filepath.Dir(o.CredentialPath), 0o700); err != nil {
		return nil, fmt.Errorf("create the credential's directory: %w", err)
	}
	if err := identity.SaveCredential(o.CredentialPath, cred); fleet.KindOf(err) == fleet.Conflict {
		return nil, fleet.Errorf(fleet.Conflict, "%w", err).WithHint("write it elsewhere with --credential FILE, or move the old one away")
	} else if err != nil {
		return nil, err
	}
	undo = append(undo, o.CredentialPath)
	rootPublic := root.Public()
	if err := dir.finish(&Fleet{
		Fleet: fleetID, Name: o.Name, Node: node, NodeName: o.NodeName, RootCertificate: rootDER, RootKey: rootPublic[:],
	}); err != nil {
		return nil, err
	}
	return &InitResult{
		Fleet: fleetID, Name: o.Name, Node: node, NodeName: o.NodeName, RootKeyPath: o.RootKeyPath,
		Root: rootPublic, CredentialPath: o.CredentialPath, Credential: cred,
	}, nil
}

func checkInit(o *InitOptions) error {
	if o.Now == nil {
		o.Now = time.Now
	}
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
		return fleet.Errorf(fleet.Invalid, "no path specified for the first operator's credential").WithHint("specify --credential FILE")
	}
	// Check this first. If the fleet already exists, so do the files below, and the user must not
	// be told to move them.
	if err := refuseEnrolled(o.DataDir); err != nil {
		return err
	}
	if err := CheckRootKeyPath(o.DataDir, o.RootKeyPath); err != nil {
		return err
	}
	if err := forgetUnfinished(o); err != nil {
		return err
	}
	for _, file := range []struct{ what, path string }{{"root key file", o.RootKeyPath}, {"credential", o.CredentialPath}} {
		if info, err := os.Lstat(file.path); err == nil && info.IsDir() {
			return fleet.Errorf(fleet.Conflict, "%s %s is a directory", file.what, file.path).
				WithHint("specify a new file, such as %s", filepath.Join(file.path, o.Name+".key"))
		} else if err == nil {
			return fleet.Errorf(fleet.Conflict, "%s %s already exists", file.what, file.path).
				WithHint("specify another path, or move the existing file")
		}
	}
	return nil
}

// forgetUnfinished removes the root key and credential left by an interrupted Init. That is
// safe because the fleet never had a member.
func forgetUnfinished(o *InitOptions) error {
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

// resolve follows the symbolic links in an absolute path, including dangling ones, which may
// point into the data directory that Init is about to create.
func resolve(path string) string { return resolveLinks(path, 40) }

func resolveLinks(path string, links int) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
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
		return fleet.Errorf(fleet.Invalid, "the root key must not be in the data directory %s: anyone who stole this host would control the fleet", data).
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

// certify signs the three identities of a first host and saves their chains.
func certify(dir *Dir, root identity.PrivateKey, rootDER []byte, keys map[string]identity.PrivateKey, node fleet.NodeID, now time.Time) error {
	quorum, err := identity.IssueQuorum(root, rootDER, node, keys[Quorum].Public(), now)
	if err != nil {
		return err
	}
	issuer, err := identity.IssueIssuer(root, rootDER, node, keys[Issuer].Public(), now)
	if err != nil {
		return err
	}
	agent, err := identity.IssueAgent(keys[Issuer], issuer, node, keys[Agent].Public(), now)
	if err != nil {
		return err
	}
	return errors.Join(
		dir.SaveChain(Quorum, quorum, rootDER),
		dir.SaveChain(Issuer, issuer, rootDER),
		dir.SaveChain(Agent, agent, issuer, rootDER))
}
