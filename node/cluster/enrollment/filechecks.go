package enrollment

// The checks of the rules in filerules.go. An error of kind Corrupt means that a file is damaged.
// An intact file from a later release must not get one, because it would then be replaced.

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"io"
	"os"
	"strings"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
)

func corrupt(reason string) error { return fleet.Errorf(fleet.Corrupt, "%s", reason) }

var errOtherRelease error = fleet.Errorf(fleet.Invalid, "this release does not support its format").
	WithHint("run the release of fleet that wrote it")

func always(*inspection) bool { return true }

// inQuorum reports whether the host needs a voter's keys.
func inQuorum(in *inspection) bool {
	if !in.dir.exists("quorum") && !in.dir.exists(GenesisFile) {
		return false
	}
	// A new member has its certificate before trust.json lists it.
	return in.trust.HasVoter(in.info.Node) || in.dir.exists("keys/quorum.crt")
}

func checkFormat(_ *inspection, path string) error {
	if err := checkNotBlank(path); err != nil {
		return err
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if strings.TrimSpace(string(content)) != Format {
		return errOtherRelease
	}
	return nil
}

// checkFleet sets in.info if the file is intact.
func checkFleet(in *inspection, path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	var info Fleet
	if err := json.Unmarshal(content, &info); err != nil {
		return corrupt("it is not valid JSON")
	}
	if info.Version > 1 {
		return errOtherRelease
	}
	if err := info.validate(path); err != nil {
		return err
	}
	in.info = &info
	return nil
}

// checkTrust sets in.trust if the file is intact.
func checkTrust(in *inspection, path string) error {
	if path == in.dir.spare("trust.json") && in.sparesAreStale() {
		return corrupt("it may be out of date")
	}

	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	trust, err := identity.ParseTrust(content, in.info.Root())
	if err != nil {
		// This may be a later format, but then so is the spare, and nothing is replaced.
		return corrupt(err.Error())
	}
	in.trust = trust
	return nil
}

func checkKey(_ *inspection, path string) error {
	_, err := identity.LoadKey(path)
	return err
}

func checkAgentKey(in *inspection, path string) error {
	key, err := identity.LoadKey(path)
	if err != nil {
		return err
	}
	if fleet.NodeIDOf(key.Public()) != in.info.Node {
		return corrupt("it is not the key of the host in fleet.json")
	}
	return nil
}

// readChain reads certificates, leaf first, and verifies their signatures. Expiry is not damage.
func readChain(path string) ([]*x509.Certificate, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	var chain []*x509.Certificate
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, corrupt(err.Error())
		}
		chain = append(chain, cert)
	}
	if len(chain) < 2 {
		return nil, corrupt("it does not contain a certificate chain")
	}

	for i, cert := range chain {
		signer := chain[min(i+1, len(chain)-1)] // the root signs itself
		if err := signer.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature); err != nil {
			return nil, corrupt("its certificate chain is incomplete or altered")
		}
	}
	return chain, nil
}

func checkChain(_ *inspection, path string) error {
	_, err := readChain(path)
	return err
}

func checkAgentChain(in *inspection, path string) error { return in.dir.checkChainFor(path, Agent) }

func checkQuorumChain(in *inspection, path string) error { return in.dir.checkChainFor(path, Quorum) }

// checkIssuerChain also accepts the next key, because UseNextIssuer renames the certificate first.
func checkIssuerChain(in *inspection, path string) error {
	return in.dir.checkChainFor(path, Issuer, NextIssuer)
}

// checkChainFor verifies that a chain certifies the key of one of the given identities.
func (d *Dir) checkChainFor(path string, identities ...string) error {
	chain, err := readChain(path)
	if err != nil {
		return err
	}
	certified, err := identity.CertificateKey(chain[0])
	if err != nil {
		return corrupt(err.Error())
	}

	var mismatch error
	for _, name := range identities {
		key, err := d.loadKey(name)
		if err != nil {
			continue // the key has a rule of its own
		}
		if key.Public() == certified {
			return nil
		}
		mismatch = corrupt("it does not match its key")
	}
	return mismatch
}

func checkGenesis(in *inspection, path string) error {
	if HasLog(in.dir.path) {
		return nil // the fleet may exist by now, so do not suggest creating it again
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if _, _, err := identity.ParseGenesis(content, in.info.Fleet); err != nil {
		return corrupt(err.Error())
	}
	return nil
}

func checkNodeRecord(_ *inspection, path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if _, err := identity.ParseNodeRecord(content); err != nil {
		return corrupt(err.Error())
	}
	return nil
}

func checkGossipKeys(in *inspection, _ string) error {
	_, err := in.dir.GossipKeys()
	return err
}

func checkJournal(_ *inspection, path string) error { return journal.Check(path) }

func checkJSON(_ *inspection, path string) error { return validJSON(path) }

func validJSON(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !json.Valid(content) {
		return corrupt("it is not valid JSON")
	}
	return nil
}

func checkMsgpack(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := wire.Check(content); err != nil {
		return corrupt(err.Error())
	}
	return nil
}

// validPortRules verifies the end of an nftables script, which either defines a table or only deletes it.
func validPortRules(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	script := string(content)
	if !strings.HasSuffix(script, "\n}\n") && !strings.HasSuffix(script, "\ndelete table inet fleet\n") {
		return corrupt("it is incomplete")
	}
	return nil
}

// checkDigestName verifies a file whose name ends in its SHA-256.
func checkDigestName(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // it was only read

	hash := sha256.New()
	if _, err := io.Copy(hash, f); err != nil {
		return err
	}
	if !strings.HasSuffix(path, hex.EncodeToString(hash.Sum(nil))) {
		return corrupt("it does not match its digest")
	}
	return nil
}

// checkNotZeroed detects a file whose size reached the disk before a power cut, but whose data did not.
func checkNotZeroed(path string) error {
	const sampleSize = 64 << 10 // an ISO image starts with 32 KiB of zeros

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // it was only read

	sample, err := bounded.Excerpt(f, sampleSize)
	if err != nil {
		return err
	}
	if len(sample) > 0 && len(bytes.Trim(sample, "\x00")) == 0 {
		return corrupt("it is filled with NUL bytes")
	}
	return nil
}

// checkNotBlank is like checkNotZeroed, for a file that is never empty.
func checkNotBlank(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return corrupt("it is empty")
	}
	return checkNotZeroed(path)
}
