package truststore

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

func TestOnlyCertifiedDuplexSkipsRecheck(t *testing.T) {
	now := time.Now()
	past, future := now.Add(-time.Second), now.Add(time.Second)
	current, retired := fleet.PublicKey{1}, fleet.PublicKey{2}
	trust := new(identity.Trust)
	trust.Issuers = []identity.TrustIssuer{{Key: current}, {Key: retired, Until: past.UnixNano()}}

	for name, test := range map[string]struct {
		proto   transport.Proto
		issuer  fleet.PublicKey
		expires time.Time
		skips   bool
	}{
		"valid":               {proto: transport.Duplex, issuer: current, expires: future, skips: true},
		"expired certificate": {proto: transport.Duplex, issuer: current, expires: past},
		"expired issuing key": {proto: transport.Duplex, issuer: retired, expires: future},
		"another protocol":    {proto: transport.RPC, issuer: current, expires: future},
	} {
		peer := identity.Peer{Role: fleet.RoleAgent, Issuer: test.issuer, NotAfter: test.expires}
		if got := isCertifiedDuplex(&transport.Conn{Proto: test.proto, Peer: peer}, trust, now); got != test.skips {
			t.Errorf("%s: got %t, want %t", name, got, test.skips)
		}
	}
}
