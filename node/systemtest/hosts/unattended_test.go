package hosts

import (
	"crypto/rand"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/doctor"
	"fleet/node/sim"
)

// use400DayCertificates gives voters the certificates that release 0.4.0 would have issued. They
// take effect at the next start.
func use400DayCertificates(f *sim.Fleet, voters ...string) {
	f.T.Helper()
	file, root := f.RootKey()
	rootCert, err := x509.ParseCertificate(file.Certificate)
	testcheck.NoError(f.T, err)

	for _, name := range voters {
		dir := f.Nodes[name].Self.Dir()
		for _, key := range []string{enrollment.Quorum, enrollment.Issuer} {
			id, err := dir.LoadIdentity(key)
			testcheck.NoError(f.T, err)

			cert := id.TLS().Leaf
			cert.NotAfter = time.Now().Add(400 * sim.Day)
			der, err := x509.CreateCertificate(rand.Reader, cert, rootCert, cert.PublicKey, root.Signer())
			testcheck.NoError(f.T, err)
			testcheck.NoError(f.T, dir.SaveChain(key, der, file.Certificate))
		}
	}
}

// A fleet runs for five years with the first day's credential, and without its root key. Most of
// its voters have 400-day certificates, as after an upgrade, and one host is off the whole time.
func TestFiveYearsWithoutRootKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		use400DayCertificates(f, "n1", "n2")
		testcheck.NoError(t, os.Remove(filepath.Join(f.Dir, "root.key")))
		f.Crash("n5")

		rounds := testcheck.Size(2, 5)
		for round := 1; round <= rounds; round++ {
			f.AdvanceClocks(5 * 366 * sim.Day / time.Duration(rounds))
			for name := range f.Running() { // so that no connection outlasts its certificates
				f.Crash(name)
				f.Start(name)
			}
			if round == rounds {
				f.Start("n5")
			}
			for name := range f.Running() {
				f.AwaitReady(name)
			}
			f.AwaitLeader()
			runOnRunningHosts(f)
		}

		requireHealthy(f, "n1")
		requireHealthy(f, "n3")
	})
}

// runOnRunningHosts requires a command to succeed, without waiting for the hosts that are off.
func runOnRunningHosts(f *sim.Fleet) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()

	id := f.Send(c)
	for name := range f.Running() {
		f.Await(time.Minute, "the command succeeds on "+name, func() bool { return f.Invocation(id, name).State == fleet.Success })
	}
}

// requireHealthy requires all of doctor's checks of a voter to pass.
func requireHealthy(f *sim.Fleet, voter string) {
	f.T.Helper()
	options := doctor.Options{Addresses: []string{f.Address(voter)}, Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator)}
	for _, finding := range doctor.ExamineVoters(f.T.Context(), options) {
		if finding.State != doctor.OK {
			f.T.Errorf("doctor finds %+v on %s, want OK", finding, voter)
		}
	}
}
