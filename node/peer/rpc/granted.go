package rpc

import "fleet/node/fleet"

// GrantedRequest asks a voter for the parameters that grants give the caller.
type GrantedRequest struct {
	Held fleet.Digest `msgpack:"h"` // digest of the caller's cached parameters; zero if it has none

	// Since is when a voter last confirmed Held. A caller that sets it can merge a paused response.
	Since int64 `msgpack:"s,omitempty"`
}

// GrantedResponse has all granted parameters, or only their digest if the caller is up to date.
type GrantedResponse struct {
	Digest     fleet.Digest       `msgpack:"d"`
	Grants     []GrantedPath      `msgpack:"g,omitempty"`
	Parameters []GrantedParameter `msgpack:"p,omitempty"` // sorted by name

	// Paused is set while automation is paused after a restore. The caller then keeps cached
	// parameters that are missing from the restored state, and ChangedGrants lists the digests of
	// the paths whose grants are newer than the caller's copy.
	Paused        bool           `msgpack:"x,omitempty"`
	ChangedGrants []fleet.Digest `msgpack:"c,omitempty"`
}

// GrantedPath is a parameter path granted to the calling host, with the accounts that may read it.
type GrantedPath struct {
	Path  string   `msgpack:"p"`
	Users []string `msgpack:"u,omitempty"` // accounts in addition to root
}

// GrantedParameter is a parameter with the versions that are kept, oldest first.
type GrantedParameter struct {
	Name     string           `msgpack:"n"`
	Default  uint32           `msgpack:"d"` // the version used when none is specified
	Versions []GrantedVersion `msgpack:"v"`
}

// GrantedVersion is one version of a parameter, in plaintext.
type GrantedVersion struct {
	N          uint32             `msgpack:"n"`
	Value      []byte             `msgpack:"v"`
	Attributes map[string]string  `msgpack:"a,omitempty"`
	Labels     []string           `msgpack:"l,omitempty"`
	Operator   fleet.OperatorName `msgpack:"o"`
	Stamp      int64              `msgpack:"s"`
	Content    fleet.Digest       `msgpack:"c"` // digest of the stored value, which for a secret is the ciphertext
}

// ExpiryRequest asks a voter to sign the deletion of a parameter whose Expiration policy is due.
type ExpiryRequest struct {
	Name  string `msgpack:"n"`
	Stamp int64  `msgpack:"s"` // the leader's fleet time
}

// InputKeyRequest asks a voter for the key of a command's sealed input.
type InputKeyRequest struct {
	Command fleet.CommandID `msgpack:"c"`
}

// InputKeyResponse has the key in plaintext.
type InputKeyResponse struct {
	Key []byte `msgpack:"k"`
}
