package self

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// Saved is the state that Load reads for other services.
type Saved struct {
	Retired *enrollment.Retired // why the host left the quorum, or nil
	Peers   []enrollment.Peer   // addresses of other hosts
	Record  []byte              // the host's node record, or nil
}

// Load reads the host's keys, certificates and trust.json from the data directory.
func (h *Host) Load() (*Saved, error) {
	if err := h.cfg.Dir.FinishRetiring(); err != nil {
		return nil, err
	}
	retired, err := h.cfg.Dir.Retired()
	if err != nil {
		return nil, err
	}

	agent, err := h.cfg.Dir.LoadIdentity(enrollment.Agent)
	if err != nil {
		return nil, fmt.Errorf("agent identity: %w", err)
	}
	h.key = agent.Key
	if id := fleet.NodeIDOf(agent.Key.Public()); id != h.cfg.Info.Node {
		return nil, fleet.Errorf(fleet.Corrupt, "the agent key in %s belongs to %s, but fleet.json specifies %s",
			h.cfg.Dir.Path(), id, h.cfg.Info.Node)
	}
	cert := agent.TLS()
	h.agentTLS.Store(&cert)

	trust, err := h.cfg.Dir.Trust(h.cfg.Info.Root())
	if err != nil {
		return nil, err
	}
	h.trust.Store(trust)

	peers, err := h.cfg.Dir.Peers()
	if err != nil {
		return nil, err
	}
	saved := &Saved{Retired: retired, Peers: peers}
	if record, err := os.ReadFile(h.cfg.Dir.File("keys/node.record")); err == nil {
		saved.Record = record
	}

	// Only quorum members have this identity.
	quorum, err := h.cfg.Dir.LoadIdentity(enrollment.Quorum)
	switch {
	case err == nil:
		cert := quorum.TLS()
		h.quorumTLS.Store(&cert)
	case fleet.KindOf(err) == fleet.Corrupt:
		// enrollment.PrepareStart has reported it. The host runs, but does not vote.
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("quorum identity: %w", err)
	}
	return saved, nil
}

// NewInstance returns an ID for this run of the agent. It combines the boot ID with a random
// number, since two hosts may share a kernel.
func NewInstance() (string, error) {
	boot, err := process.BootID()
	if err != nil {
		return "", err
	}
	var random [8]byte
	rand.Read(random[:])
	sum := fleet.Sum([]byte(boot))
	return hex.EncodeToString(sum[:8]) + "-" + hex.EncodeToString(random[:]), nil
}
