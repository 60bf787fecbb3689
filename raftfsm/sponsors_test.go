package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Sessions and runs can outlast the lease that started them, so a later revocation must reach them.
func TestRevocationAfterExpiry(t *testing.T) {
	for name, test := range map[string]struct {
		signer string
		revoke func(*world) entry.Body
	}{
		"lease revoked":    {"ci", func(w *world) entry.Body { return w.revoke("ci") }},
		"person revoked":   {"alice@corp", func(w *world) entry.Body { return w.revokePerson("alice@corp") }},
		"group unmapped":   {"alice@corp", func(w *world) entry.Body { return w.provider("corp", "db") }},
		"provider removed": {"alice@corp", func(w *world) entry.Body { return w.defineAs(fleet.ProviderType, "corp", nil, nil) }},
	} {
		t.Run(name, func(t *testing.T) {
			w := withProviders(t)
			w.allow("wes", w.lease("ci", 3600, "web"))
			w.must(w.login("alice@corp", "web"))
			w.allow(test.signer, w.sendTo(1, webHost))
			command := string(w.fsm.Store().Commands(1, "")[0].ID)

			w.now += 3601 * second
			if o, err := w.fsm.Store().Sponsor(entry.KindSendCommand, command, w.now); err != nil || !o.Over(w.now) {
				t.Fatalf("after the expiry: got %v, %v; want an expired sponsor", o, err)
			}

			w.must(test.revoke(w))
			if _, err := w.fsm.Store().Sponsor(entry.KindSendCommand, command, w.now); err == nil {
				t.Error("the sponsor still counts as expired, not as revoked")
			}
			mustRoundTrip(t, w.fsm)
		})
	}
}
