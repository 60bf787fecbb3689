package sessionbroker

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/protocol/sessionwire"
)

// The frames that open a session, byte for byte. Clients and hosts of different releases exchange them.
func TestGoldenHandshake(t *testing.T) {
	for want, message := range map[string]any{
		"\x00\x00\x00\x2a\x82\xa1k\xc4\x20\x07" + strings.Repeat("\x00", 31) + "\xa1s\xc4\x01\x01":          sessionwire.Hello{Key: fleet.PublicKey{7}, Signature: []byte{1}},
		"\x00\x00\x00\x0b\x82\xa1t\xc4\x01\x01\xa1h\xc4\x01\x02":                                            sessionwire.Welcome{Ticket: []byte{1}, HostKey: []byte{2}},
		"\x00\x00\x00\x2d\x83\xa1k\xc4\x20\x07" + strings.Repeat("\x00", 31) + "\xa1s\xc4\x01\x01\xa1f\xc3": sessionwire.Hello{Key: fleet.PublicKey{7}, Signature: []byte{1}, Framed: true},
		"\x00\x00\x00\x0e\x83\xa1t\xc4\x01\x01\xa1h\xc4\x01\x02\xa1f\xc3":                                   sessionwire.Welcome{Ticket: []byte{1}, HostKey: []byte{2}, Framed: true},
		"\x00\x00\x00\x2d\x83\xa1k\xc4\x20\x07" + strings.Repeat("\x00", 31) + "\xa1s\xc4\x01\x01\xa1e\xc3": sessionwire.Hello{Key: fleet.PublicKey{7}, Signature: []byte{1}, ECDSA: true},
		"\x00\x00\x00\x10\x83\xa1t\xc4\x01\x01\xa1h\xc4\x01\x02\xa1e\xc4\x01\x03":                           sessionwire.Welcome{Ticket: []byte{1}, HostKey: []byte{2}, ECDSAKey: []byte{3}},
	} {
		if got := framed(message); string(got) != want {
			t.Errorf("%T: got %x, want %x", message, got, want)
		}
	}
}
