package identity

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func fromHex(t testing.TB, b []byte) []byte {
	t.Helper()
	out, err := hex.DecodeString(strings.Join(strings.Fields(string(b)), ""))
	testcheck.NoError(t, err)
	return out
}

// testKey is a key that is the same in each run.
func testKey(n byte) PrivateKey {
	var seed [32]byte
	for i := range seed {
		seed[i] = n
	}
	return KeyFromSeed(seed)
}

// world is one fleet with one host of each kind.
type world struct {
	now                                         time.Time
	root, quorum, issuer, agent, operator       PrivateKey
	fleet                                       fleet.ID
	node                                        fleet.NodeID // ID derived from the agent key; also the voter
	rootDER, quorumDER, issuerDER, agentDER     []byte
	rootCert, quorumCert, issuerCert, agentCert *x509.Certificate
}

func newWorld(t testing.TB, seed byte) *world {
	t.Helper()
	w := &world{
		now:  time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC),
		root: testKey(seed), quorum: testKey(seed + 1), issuer: testKey(seed + 2),
		agent: testKey(seed + 3), operator: testKey(seed + 4),
	}
	w.fleet = fleet.IDOf(w.root.Public())
	w.node = fleet.NodeIDOf(w.agent.Public())
	der := func(b []byte, err error) []byte {
		t.Helper()
		testcheck.NoError(t, err)
		return b
	}
	w.rootDER = der(NewRootCertificate(w.root, "acme", w.now))
	w.quorumDER = der(IssueQuorum(w.root, w.rootDER, w.node, w.quorum.Public(), w.now))
	w.issuerDER = der(IssueIssuer(w.root, w.rootDER, w.node, w.issuer.Public(), w.now))
	w.agentDER = der(IssueAgent(w.issuer, w.issuerDER, w.node, w.agent.Public(), w.now))
	w.rootCert, w.quorumCert = parseCert(t, w.rootDER), parseCert(t, w.quorumDER)
	w.issuerCert, w.agentCert = parseCert(t, w.issuerDER), parseCert(t, w.agentDER)
	return w
}

// trust is version 1 with the one host as its voter.
func (w *world) trust() Trust {
	return Trust{
		Fleet: w.fleet, Epoch: 1, Version: 1, K: 1,
		Voters:        []TrustVoter{{Node: w.node, Key: w.quorum.Public()}},
		Issuers:       []TrustIssuer{{Node: w.node, Key: w.issuer.Public()}},
		FirstOperator: &TrustOperator{Name: "root@host1", Key: w.operator.Public()},
	}
}

func (w *world) signedTrust(t testing.TB) []byte {
	t.Helper()
	b, err := SignTrust(w.root, w.trust())
	testcheck.NoError(t, err)
	return b
}

func (w *world) genesis(t testing.TB, rootDER []byte) GenesisPayload {
	return GenesisPayload{
		Trust: w.signedTrust(t), RootCertificate: rootDER, FleetName: "acme",
		Operator: fleet.Operator{
			Name: "root@host1", Keys: []fleet.PublicKey{w.operator.Public()}, May: []string{"*"}, Created: w.now.UnixNano(),
		},
		Node: fleet.Node{
			ID: w.node, Name: "host1", Key: w.agent.Public(), Address: "10.0.0.1:7790",
			AddressEpoch: uint32(w.now.Unix()), Labels: map[string]string{"env": "prod", "rack": "a"}, Enrolled: w.now.UnixNano(),
		},
		GossipKey: bytes.Repeat([]byte{7}, 32),
	}
}

func (w *world) joinPayload() JoinPayload {
	return JoinPayload{
		Fleet: w.fleet, Activation: "11111111-2222-3333-4444-555555555555", Key: w.agent.Public(),
		Name: "web01", Address: "10.0.0.7:7790", Epoch: uint32(w.now.Unix()),
	}
}

func (w *world) proof() Proof {
	return Proof{
		Fleet: w.fleet, Operator: "root@host1", Operation: "SendCommand", Body: fleet.Sum([]byte("body")),
		Nonce: [16]byte{1, 2, 3}, NotAfter: w.now.Add(ProofLifetime).UnixNano(),
	}
}

func (w *world) nodeRecord() NodeRecord {
	return NodeRecord{
		Role: fleet.RoleAgent, Node: w.node, Addr: netip.MustParseAddrPort("10.0.0.7:7790"),
		Epoch: uint32(w.now.Unix()), Expiry: uint32(w.now.Add(AgentValidity).Unix()), Cell: "default",
	}
}

func parseCert(t testing.TB, der []byte) *x509.Certificate {
	t.Helper()
	c, err := x509.ParseCertificate(der)
	testcheck.NoError(t, err)
	return c
}

// forge returns a modified copy of model for key, with parent as its issuer but signed with by.
func forge(t testing.TB, model, parent *x509.Certificate, key any, by PrivateKey,
	change func(*x509.Certificate)) *x509.Certificate {
	t.Helper()
	c := *model
	// Clear the parsed fields, which would be encoded along with the changes.
	c.Extensions, c.ExtraExtensions, c.RawSubject = nil, nil, nil
	c.SubjectKeyId, c.AuthorityKeyId = nil, nil
	c.SignatureAlgorithm = 0
	if change != nil {
		change(&c)
	}
	if p, ok := key.(fleet.PublicKey); ok {
		key = ed25519.PublicKey(p[:])
	}
	name := *parent
	name.PublicKey = nil // otherwise crypto/x509 rejects a signer other than the parent
	der, err := x509.CreateCertificate(rand.Reader, &c, &name, key, by.Signer())
	testcheck.NoError(t, err)
	return parseCert(t, der)
}
