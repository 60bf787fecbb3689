package enrollment

// How the rules in filerules.go rebuild a file that has no intact spare.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/identity"
)

// damagedSuffix marks a damaged file that is kept for inspection. Each name has only its latest one.
const damagedSuffix = ".damaged"

// setAside renames a damaged file, if it exists.
func (d *Dir) setAside(name string) error {
	err := os.Rename(d.File(name), d.File(name+damagedSuffix))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func discard(_ context.Context, in *inspection, name string) error { return in.dir.setAside(name) }

// discardJournal gives up the whole journal, because an intact part could list a finished command as
// not started. The new journal refuses every command from before its creation.
func discardJournal(_ context.Context, in *inspection, name string) error {
	return journal.MoveAway(in.dir.File(name), in.dir.File(name+damagedSuffix))
}

// rewriteFormat does not set the blank file aside, because a host without FORMAT is not enrolled.
func rewriteFormat(_ context.Context, in *inspection, name string) error {
	return in.dir.write(name, []byte(Format+"\n"), 0o600)
}

// forgetPeers leaves the host without addresses. The voters contact hosts that are offline.
func forgetPeers(_ context.Context, in *inspection, name string) error {
	if err := in.dir.setAside(name); err != nil {
		return err
	}
	return in.dir.SavePeers([]Peer{})
}

// deriveFleet rebuilds fleet.json from the agent's certificate chain.
func deriveFleet(_ context.Context, in *inspection, name string) error {
	chain, err := readChain(in.dir.File("keys/agent.crt"))
	if err != nil {
		return errors.New("the agent's certificate is unreadable too")
	}
	agentKey, err := identity.CertificateKey(chain[0])
	if err != nil {
		return err
	}
	rootCert := chain[len(chain)-1]
	root, err := identity.FirstRootKey(rootCert)
	if err != nil {
		return err
	}

	node := fleet.NodeIDOf(agentKey)
	in.info = &Fleet{
		Fleet:           fleet.IDOf(root),
		Name:            identity.RootName(rootCert),
		Node:            node,
		NodeName:        string(node), // until a voter reports the name
		RootCertificate: rootCert.Raw,
		RootKey:         root[:],
	}
	if err := in.dir.setAside(name); err != nil {
		return err
	}
	return in.dir.markEnrolled(in.info)
}

// newVoterKey replaces a voter's key, so that "fleet quorum recover" has one to certify. Until
// then it does not match its certificate, whose rule keeps the host from voting.
func newVoterKey(_ context.Context, in *inspection, name string) error {
	if err := in.dir.setAside(name); err != nil {
		return err
	}
	_, err := in.dir.LoadOrCreateKey(strings.TrimSuffix(path.Base(name), ".key"))
	return err
}

// renewAgent replaces the agent's certificate.
func renewAgent(ctx context.Context, in *inspection, name string) error {
	chain, err := in.newAgentChain(ctx)
	if err != nil {
		return err
	}
	if err := in.dir.setAside(name); err != nil {
		return err
	}
	return in.dir.SaveChain(Agent, chain...)
}

func (in *inspection) newAgentChain(ctx context.Context) ([][]byte, error) {
	key, err := in.dir.loadKey(Agent)
	if err != nil {
		return nil, err
	}

	// A voter certifies itself, because the others may have no quorum without it.
	now := in.options.Now()
	if issuer, err := in.dir.LoadIssuer(); err == nil && in.trust.Issuer(issuer.Key.Public(), now) {
		cert, err := identity.IssueAgent(issuer.Key, issuer.Chain[0], in.info.Node, key.Public(), now)
		return append([][]byte{cert}, issuer.Chain...), err
	}

	peers, err := in.dir.Peers()
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, p := range peers {
		if p.Node != in.info.Node {
			addresses = append(addresses, p.Address)
		}
	}
	if len(addresses) == 0 {
		return nil, errors.New("this host has no voter's address")
	}

	rejoiner := &Rejoiner{Dir: in.dir, Info: in.info, Key: key, Now: in.options.Now, Dial: in.options.Dial}
	_, renewal, err := rejoiner.Ask(ctx, addresses)
	if err != nil {
		return nil, err
	}
	return [][]byte{renewal.Certificate, renewal.Issuer, renewal.Root}, nil
}
