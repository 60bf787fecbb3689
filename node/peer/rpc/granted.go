package rpc

import "fleet/node/fleet"

// GrantedRequest asks a voter for the parameters that grants give the caller.
type GrantedRequest struct {
	Held fleet.Digest `msgpack:"h"` // of what the caller has; zero for nothing

	// Since is when a voter last confirmed that. A caller that sets it can merge a paused response.
	Since int64 `msgpack:"s,omitempty"`
}

// GrantedResponse is all of them; only their digest when the caller has them.
type GrantedResponse struct {
	Digest     fleet.Digest       `msgpack:"d"`
	Grants     []GrantedPath      `msgpack:"g,omitempty"`
	Parameters []GrantedParameter `msgpack:"p,omitempty"` // by name

	// Paused is set while automation is paused after a restore: the caller keeps what the restore lost.
	// ChangedGrants then has the digests of the paths whose grants are newer than the caller's copy.
	Paused        bool           `msgpack:"x,omitempty"`
	ChangedGrants []fleet.Digest `msgpack:"c,omitempty"`
}

// GrantedPath is a path that the caller may read below, and for which accounts.
type GrantedPath struct {
	Path  string   `msgpack:"p"`
	Users []string `msgpack:"u,omitempty"` // besides root
}

// GrantedParameter is a parameter with the versions that are kept, oldest first.
type GrantedParameter struct {
	Name     string           `msgpack:"n"`
	Default  uint32           `msgpack:"d"` // the version that counts when none is named
	Versions []GrantedVersion `msgpack:"v"`
}

// GrantedVersion is one version, in clear.
type GrantedVersion struct {
	N          uint32             `msgpack:"n"`
	Value      []byte             `msgpack:"v"`
	Attributes map[string]string  `msgpack:"a,omitempty"`
	Labels     []string           `msgpack:"l,omitempty"`
	Operator   fleet.OperatorName `msgpack:"o"`
	Stamp      int64              `msgpack:"s"`
	Content    fleet.Digest       `msgpack:"c"` // of the value as the fleet keeps it: sealed, if it is secret
}
