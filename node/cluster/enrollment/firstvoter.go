package enrollment

import (
	"errors"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/bootstrap"
)

// FirstVoter is a host that is about to become the only voter of a new fleet. Its keys stay in
// its data directory, and the root key that certifies them can be on another machine.
type FirstVoter struct {
	Keys bootstrap.HostKeys

	dir    *Dir
	issuer identity.PrivateKey
}

// PrepareFirstVoter creates the data directory and the host's keys, or reads those of an earlier
// call. It fails if the host is enrolled.
func PrepareFirstVoter(dataDir string) (*FirstVoter, error) {
	dir, err := createDir(dataDir)
	if err != nil {
		return nil, err
	}

	keys := map[string]identity.PrivateKey{}
	for _, name := range []string{Agent, Quorum, Issuer} {
		keys[name], err = dir.LoadOrCreateKey(name)
		if err != nil {
			return nil, err
		}
	}

	public := bootstrap.HostKeys{Agent: keys[Agent].Public(), Quorum: keys[Quorum].Public(), Issuer: keys[Issuer].Public()}
	return &FirstVoter{Keys: public, dir: dir, issuer: keys[Issuer]}, nil
}

// Enroll makes the host the first voter of the charter's fleet.
func (v *FirstVoter) Enroll(charter *bootstrap.Charter) error {
	info, err := v.save(charter)
	if err != nil {
		return err
	}
	return v.dir.markEnrolled(info)
}

// save writes the files that the host needs to start, but does not mark it as enrolled.
func (v *FirstVoter) save(charter *bootstrap.Charter) (*Fleet, error) {
	genesis, trust, err := identity.ParseGenesis(charter.Genesis, charter.Fleet)
	if err != nil {
		return nil, err
	}
	root, err := identity.VerifyRoot(genesis.RootCertificate, charter.Fleet)
	if err != nil {
		return nil, err
	}
	host := genesis.Node
	if host.ID != v.Keys.Node() {
		return nil, fleet.Errorf(fleet.Conflict, "the fleet was created for host %s, but this is %s", host.ID, v.Keys.Node())
	}

	if err := v.saveCertificates(charter, genesis); err != nil {
		return nil, err
	}
	if err := v.dir.claim(host.Address); err != nil {
		return nil, err
	}
	if err := v.dir.SaveTrust(trust); err != nil {
		return nil, err
	}
	if err := v.dir.SaveGossipKeys([][]byte{genesis.GossipKey}); err != nil {
		return nil, err
	}
	if err := v.dir.SavePeers([]Peer{{Node: host.ID, Address: host.Address}}); err != nil {
		return nil, err
	}
	if err := v.dir.write(GenesisFile, charter.Genesis, 0o600); err != nil {
		return nil, err
	}
	if err := v.dir.createJournal(host.Enrolled); err != nil {
		return nil, err
	}

	return &Fleet{
		Fleet:           charter.Fleet,
		Name:            genesis.FleetName,
		Node:            host.ID,
		NodeName:        host.Name,
		RootCertificate: genesis.RootCertificate,
		RootKey:         root[:],
	}, nil
}

// saveCertificates issues the host's agent certificate, and saves the chains of its three keys.
func (v *FirstVoter) saveCertificates(charter *bootstrap.Charter, genesis *identity.GenesisPayload) error {
	created := time.Unix(0, genesis.Node.Enrolled)
	agent, err := identity.IssueAgent(v.issuer, charter.IssuerCertificate, v.Keys.Node(), v.Keys.Agent, created)
	if err != nil {
		return err
	}

	return errors.Join(
		v.dir.SaveChain(Quorum, charter.QuorumCertificate, genesis.RootCertificate),
		v.dir.SaveChain(Issuer, charter.IssuerCertificate, genesis.RootCertificate),
		v.dir.SaveChain(Agent, agent, charter.IssuerCertificate, genesis.RootCertificate))
}
