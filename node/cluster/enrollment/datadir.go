package enrollment

import (
	"bytes"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

// Format is the version of the data directory's layout, stored in the file FORMAT. Any other
// version is rejected.
const Format = "1"

// gossipKeySize is the length of a gossip key in bytes.
const gossipKeySize = 32

// Dir is the data directory of one enrolled host:
//
//	FORMAT          version of this layout
//	fleet.json      fleet and host identity, and the root certificate
//	trust.json      the newest known trust.json
//	keys/           agent.key agent.crt; on candidates and voters quorum.key quorum.crt issuer.key issuer.crt
//	keys/spare/     copies of the identity files
//	gossip.keys     hex, one per line, primary key first
//	peers.json      last known addresses of the quorum and some other hosts
//	journal  blob/  commands that ran here, and their output
//	quorum/         Raft's stores, on candidates and voters
//	gone.json       why the host is no longer in the fleet
//
// Private keys are never sent to other hosts. Methods are safe for concurrent use; files are
// replaced by rename, never written in place.
type Dir struct {
	path string
	node fleet.NodeID // the host that OpenDir found
	mu   sync.Mutex   // serializes file replacement

	sparesComplete atomic.Bool // no spare was removed since ReplenishSpares last succeeded
}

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

// Peer is a host and its last known address. Node is empty if only the address is known.
type Peer struct {
	Node    fleet.NodeID `json:"node"`
	Address string       `json:"address"`
}

type peersFile struct {
	Version int    `json:"version"` // always 1
	Peers   []Peer `json:"peers"`
}

// ErrNotEnrolled is returned by OpenDir for a directory without a fleet in it.
var ErrNotEnrolled = errors.New("this host is not enrolled")

// ErrLeft is wrapped by OpenDir's error if the host has left its fleet; OpenDir then still
// returns the directory. ErrLeft has no text, because the wrapping error has the message.
var ErrLeft error = errLeft{}

type errLeft struct{}

func (errLeft) Error() string { return "" }

// OpenDir opens the data directory of an enrolled host and checks its layout.
func OpenDir(path string) (*Dir, *Fleet, error) {
	d := &Dir{path: path}
	format, err := os.ReadFile(d.File("FORMAT"))
	if errors.Is(err, fs.ErrNotExist) {
		if d.inspectable() {
			return nil, nil, fleet.Errorf(fleet.Corrupt, "%s is missing", d.File("FORMAT")).WithHint(repairHint)
		}
		e := fleet.Errorf(fleet.NotFound, "no fleet in %s: %w", path, ErrNotEnrolled)
		return nil, nil, e.WithHint(`create a fleet with "fleet init", join one with "fleet join", or specify another --data-dir`)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("open data directory: %w", err)
	}
	if got := strings.TrimSpace(string(format)); got != Format {
		e := fleet.Errorf(fleet.Corrupt, "the data directory %s has format %.20q; this release supports format %s", path, got, Format)
		if isDamage(checkNotBlank(d.File("FORMAT"))) {
			return nil, nil, e.WithHint(repairHint)
		}
		return nil, nil, e.WithHint("run the release of fleet that wrote it")
	}
	if err := refuseInsecure(path); err != nil {
		return nil, nil, err
	}

	info, err := d.readFleet()
	if err != nil {
		return nil, nil, err
	}
	d.node = info.Node

	gone, err := d.Gone()
	if err != nil {
		return nil, nil, err
	}
	if gone != nil && gone.How == GoneCopy {
		return d, info, d.copyError(gone)
	}
	if gone != nil && gone.How == GoneLeft {
		e := fleet.Errorf(fleet.NotFound, "%s", gone.Message)
		e.Err = ErrLeft
		return d, info, e.WithHint(`to enrol it as a new host, run "fleet join" with a new activation`)
	}
	return d, info, nil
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

// refuseInsecure rejects a directory in which another local user could plant files that fleet
// would trust.
func refuseInsecure(path string) error {
	why, err := private.InsecureDir(path)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if why != "" {
		return fleet.Errorf(fleet.Denied, "the data directory %s is insecure: %s", path, why).
			WithHint("remove it or, if you trust its contents, run: %s", private.RepairCommand(path))
	}
	return nil
}

// createDir creates a data directory. An existing one must not belong to a fleet member.
func createDir(path string) (*Dir, error) {
	if err := refuseEnrolled(path); err != nil {
		return nil, err
	}

	_, err := os.Lstat(path)
	fresh := errors.Is(err, fs.ErrNotExist)
	if !fresh { // another user may have created its contents
		if err := refuseInsecure(path); err != nil {
			return nil, err
		}
		if err := refuseCollisions(path); err != nil {
			return nil, err
		}
	}

	d := &Dir{path: path}
	if err := d.clearFormerMember(); err != nil {
		return nil, err
	}

	// Other users may traverse the directory, to reach the working directory of a command that
	// runs as them, but may not list it.
	if err := private.MakeTraversable(path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if err := private.Restrict(path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if err := refuseInsecure(path); err != nil { // another user may have created it since the first check
		return nil, err
	}

	for _, dir := range []string{"keys", "blob"} {
		if err := os.MkdirAll(filepath.Join(path, dir), 0o700); err != nil {
			return nil, fmt.Errorf("create data directory: %w", err)
		}
	}
	return d, nil
}

// markEnrolled writes FORMAT last. A directory without it is not enrolled, so an interrupted
// enrollment can be retried.
func (d *Dir) markEnrolled(f *Fleet) error {
	f.Version = 1
	if err := d.writeJSON("fleet.json", f, 0o600); err != nil {
		return err
	}
	return d.write("FORMAT", []byte(Format+"\n"), 0o600)
}

// SaveName records the host's new name.
func (d *Dir) SaveName(f *Fleet, name string) error {
	next := *f
	next.NodeName = name
	return d.writeJSON("fleet.json", &next, 0o600)
}

// Path returns the directory's path.
func (d *Dir) Path() string { return d.path }

// File returns the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.path, filepath.FromSlash(name)) }

// Trust reads trust.json and verifies it under the root key.
func (d *Dir) Trust(root fleet.PublicKey) (*identity.Trust, error) {
	b, err := os.ReadFile(d.File("trust.json"))
	if err != nil {
		return nil, fmt.Errorf("read trust.json: %w", err)
	}
	t, err := identity.ParseTrust(b, root)
	if err != nil {
		return nil, fleet.Errorf(fleet.KindOf(err), "%s: %w", d.File("trust.json"), err).WithHint(repairHint)
	}
	return t, nil
}

// SaveTrust replaces trust.json.
func (d *Dir) SaveTrust(t *identity.Trust) error {
	if err := d.write("trust.json", t.Raw(), 0o644); err != nil {
		return err
	}
	_ = d.saveFloor(t.Floor()) // a host without spares must still follow the change
	return nil
}

// Peers reads peers.json. It returns nil if the file does not exist.
func (d *Dir) Peers() ([]Peer, error) {
	var p peersFile
	err := d.readJSON("peers.json", &p)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && p.Version != 1 {
		err = fleet.Errorf(fleet.Corrupt, "%s has version %d; this release supports version 1", d.File("peers.json"), p.Version)
	}
	return p.Peers, err
}

// SavePeers replaces peers.json.
func (d *Dir) SavePeers(peers []Peer) error {
	return d.writeJSON("peers.json", peersFile{Version: 1, Peers: peers}, 0o600)
}

// GossipKeys reads the gossip keys.
func (d *Dir) GossipKeys() ([][]byte, error) {
	b, err := os.ReadFile(d.File("gossip.keys"))
	if err != nil {
		return nil, fmt.Errorf("read gossip keys: %w", err)
	}

	var keys [][]byte
	for _, line := range strings.Fields(string(b)) {
		k, err := hex.DecodeString(line)
		if err != nil || len(k) != gossipKeySize {
			return nil, fleet.Errorf(fleet.Corrupt, "%s: a key is not 64 hex digits", d.File("gossip.keys"))
		}
		keys = append(keys, k)
	}
	if len(keys) == 0 {
		return nil, fleet.Errorf(fleet.Corrupt, "%s contains no key", d.File("gossip.keys"))
	}
	return keys, nil
}

// SaveGossipKeys replaces the gossip keys. The first one is used for encryption.
func (d *Dir) SaveGossipKeys(keys [][]byte) error {
	var b bytes.Buffer
	for _, k := range keys {
		fmt.Fprintln(&b, hex.EncodeToString(k))
	}
	return d.write("gossip.keys", b.Bytes(), 0o600)
}

// createJournal creates the agent's journal, unless an earlier enrollment attempt did. It
// records origin as the journal's start time. A journal that the agent has to re-create later
// lacks this, and so rejects commands that may already have run.
func (d *Dir) createJournal(origin int64) error {
	path := d.File("journal")
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	return journal.Create(path, origin)
}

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

func (d *Dir) readJSON(name string, v any) error {
	b, err := os.ReadFile(d.File(name))
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	if err := wire.StrictJSON(b, v); err != nil {
		return fleet.Errorf(fleet.Corrupt, "%s is corrupt: %w", d.File(name), err).WithHint(repairHint)
	}
	return nil
}

func (d *Dir) writeJSON(name string, v any, mode fs.FileMode) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", name, err)
	}
	return d.write(name, append(b, '\n'), mode)
}

// write replaces a file atomically, and then its spare.
func (d *Dir) write(name string, b []byte, mode fs.FileMode) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := private.Replace(d.File(name), b, mode); err != nil {
		return d.writeError(name, err)
	}
	return d.updateSpares(name)
}

func (d *Dir) writeError(name string, err error) error {
	if errno.Is(err, syscall.ENOSPC) {
		return fleet.Errorf(fleet.Conflict, "write %s: the disk containing %s is full", name, d.path).
			WithHint("free some space and run the command again")
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
