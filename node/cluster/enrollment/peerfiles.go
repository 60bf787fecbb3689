package enrollment

// This file reads and writes what a host needs to communicate with its peers: the signed list of
// voters (trust.json), their last known addresses (peers.json), and the keys that encrypt gossip.

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
)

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

	// The floor records this version among the spare copies of the host's files. Saving it is best
	// effort, because a host without spares must still follow the change.
	_ = d.saveFloor(t.Floor())
	return nil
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

// Peers reads peers.json. It returns nil if the file does not exist.
func (d *Dir) Peers() ([]Peer, error) {
	var p peersFile
	err := d.readJSON("peers.json", &p)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return p.Peers, err
	}
	if p.Version != 1 {
		return p.Peers, fleet.Errorf(fleet.Corrupt, "%s has version %d; this release supports version 1", d.File("peers.json"), p.Version)
	}
	return p.Peers, nil
}

// SavePeers replaces peers.json.
func (d *Dir) SavePeers(peers []Peer) error {
	return d.writeJSON("peers.json", peersFile{Version: 1, Peers: peers}, 0o600)
}

// gossipKeySize is the length of a gossip key in bytes.
const gossipKeySize = 32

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
