package node

import (
	"crypto/rand"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/doctor"
)

// use400DayCertificates gives voters the certificates that release 0.4.0 would have issued. They
// take effect at the next start.
func (b *simulation) use400DayCertificates(voters ...string) {
	b.t.Helper()
	file, root := b.rootKey()
	rootCert, err := x509.ParseCertificate(file.Certificate)
	testcheck.NoError(b.t, err)

	for _, name := range voters {
		dir := b.nodes[name].self.Dir()
		for _, key := range []string{enrollment.Quorum, enrollment.Issuer} {
			id, err := dir.LoadIdentity(key)
			testcheck.NoError(b.t, err)

			cert := id.TLS().Leaf
			cert.NotAfter = time.Now().Add(400 * oneDay)
			der, err := x509.CreateCertificate(rand.Reader, cert, rootCert, cert.PublicKey, root.Signer())
			testcheck.NoError(b.t, err)
			testcheck.NoError(b.t, dir.SaveChain(key, der, file.Certificate))
		}
	}
}

// A fleet runs for five years with the first day's credential, and without its root key. Most of
// its voters have 400-day certificates, as after an upgrade, and one host is off the whole time.
func TestFiveYearsWithoutRootKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		b.use400DayCertificates("n1", "n2")
		testcheck.NoError(t, os.Remove(filepath.Join(b.dir, "root.key")))
		b.crash("n5")

		rounds := testcheck.Size(2, 5)
		for round := 1; round <= rounds; round++ {
			b.advanceClocks(5 * 366 * oneDay / time.Duration(rounds))
			for name := range b.running() { // so that no connection outlasts its certificates
				b.crash(name)
				b.start(name)
			}
			if round == rounds {
				b.start("n5")
			}
			for name := range b.running() {
				b.ready(name)
			}
			b.awaitLeader("")
			b.runOnRunningHosts()
		}

		// Older releases would reject n1 by now, but not n3.
		if remedy := b.certificateAdvice("n1"); !strings.Contains(remedy, "fleet quorum renew --here") {
			t.Errorf("doctor's advice for n1 is %q", remedy)
		}
		if remedy := b.certificateAdvice("n3"); remedy != "" {
			t.Errorf("doctor's advice for n3 is %q", remedy)
		}
	})
}

// runOnRunningHosts requires a command to succeed, without waiting for the hosts that are off.
func (b *simulation) runOnRunningHosts() {
	b.t.Helper()
	c := b.client()
	defer c.Close()

	id := b.mustSend(c)
	for name := range b.running() {
		b.wait(time.Minute, "the command succeeds on "+name, func() bool { return b.row(id, name).State == fleet.Success })
	}
}

// certificateAdvice returns doctor's remedy for a voter's certificate. Its other checks must pass.
func (b *simulation) certificateAdvice(voter string) (remedy string) {
	b.t.Helper()
	options := doctor.Options{Addresses: []string{b.addr(voter)}, Dial: b.host.DialContext, Now: b.clock(operators)}
	for _, f := range doctor.ExamineVoters(b.t.Context(), options) {
		if f.Check == "certificate" {
			remedy = f.Remedy
		} else if f.State != doctor.OK {
			b.t.Errorf("doctor on %s: %+v", voter, f)
		}
	}
	return remedy
}
