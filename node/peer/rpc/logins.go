package rpc

import "fleet/node/fleet"

const maxChallenge = 64

// ProvidersRequest asks a voter to sign its list of identity providers for a client that has
// not logged in yet.
type ProvidersRequest struct {
	Challenge []byte `msgpack:"c"`
	Discover  string `msgpack:"d,omitempty"` // see client.GuestCall
}

// Validate limits the size of the unauthenticated input that the voter signs.
func (r *ProvidersRequest) Validate() error {
	if len(r.Challenge) == 0 || len(r.Challenge) > maxChallenge || len(r.Discover) > maxChallenge {
		return fleet.Errorf(fleet.Invalid, "expected a challenge and a provider's name of at most %d bytes", maxChallenge)
	}
	return nil
}

// LoginRequest asks a voter to verify the tokens of an OIDC login, and to sign its lease.
type LoginRequest struct {
	Provider    string          `msgpack:"p"`
	Key         fleet.PublicKey `msgpack:"k"`
	Seconds     int64           `msgpack:"l,omitempty"`
	Stamp       int64           `msgpack:"s"`
	IDToken     string          `msgpack:"t"`
	AccessToken string          `msgpack:"a,omitempty"`
}

// SignatureResponse is a voter's signature of what it derived.
type SignatureResponse struct {
	Signature []byte `msgpack:"s"`
}
