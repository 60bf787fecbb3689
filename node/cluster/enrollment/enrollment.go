// Package enrollment adds hosts to a fleet. Init creates a fleet with this host as its first
// member, Join enrolls this host in an existing one, and Server handles join requests. The
// package also owns the layout of the data directory (Dir), which enrollment populates.
//
// A joining host has a token with the hash of the root key, an activation and the activation's
// seed. It connects to any fleet host over TLS without a client certificate, and sends its
// request only after that host has presented a quorum certificate under the pinned root. Other
// hosts are asked only for the quorum's addresses. The seed is used for signing and is never
// sent.
package enrollment

import (
	"io"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

const (
	// MaxMessage limits the size of a message from an unauthenticated joining host.
	MaxMessage = 16<<10 + identity.MaxTrust
	// maxAnswer limits the size of the response, which has certificates, trust.json and peers.
	maxAnswer = 256 << 10
)

// hello is the only message that a joining host sends. Request is empty if the server is not a
// quorum member, and is only asked for the quorum's addresses.
type hello struct {
	Version int    `msgpack:"v"` // always 1
	Request []byte `msgpack:"r,omitempty"`

	// CallBack is a TCP port on the caller that the server should try to connect to, or 0. See Probe.
	CallBack uint16 `msgpack:"b,omitempty"`
	// Rejoin replaces Request for a host that is already enrolled.
	Rejoin []byte `msgpack:"j,omitempty"`
	// Activation asks, with Rejoin, which labels of this activation the host lacks.
	Activation fleet.ActivationID `msgpack:"a,omitempty"`
	// Record is a voter's node record, which announces its current address. See Visit.
	Record []byte `msgpack:"n,omitempty"`
	// Locate is a rejoin request that only asks a voter to call the host. See Search.
	Locate []byte `msgpack:"l,omitempty"`
	// Trust is the caller's trust.json. The host adopts it if it is newer, and returns its own.
	Trust []byte `msgpack:"t,omitempty"`
	// RootPin is copied from the join token.
	RootPin string `msgpack:"p,omitempty"`
	// Level is the highest feature level that the caller supports; 0 before release 0.4.0.
	Level uint32 `msgpack:"f,omitempty"`
}

// answer is the server's response to a hello.
type answer struct {
	Version int    `msgpack:"v"` // always 1
	Time    int64  `msgpack:"t"` // the server's clock
	Kind    uint8  `msgpack:"k,omitempty"`
	Code    string `msgpack:"c,omitempty"`
	Message string `msgpack:"m,omitempty"` // an error when not empty
	Hint    string `msgpack:"h,omitempty"`

	Peers []wirePeer `msgpack:"p,omitempty"` // quorum members

	Observed string `msgpack:"o,omitempty"`  // the caller's address as seen by the server
	CallBack string `msgpack:"cb,omitempty"` // callBackOpen, or the reason for failure
	Instance string `msgpack:"in,omitempty"` // identifies the responding agent process
	Located  string `msgpack:"lo,omitempty"` // the address of the host in hello.Locate, if it answered

	FleetName   string   `msgpack:"fn,omitempty"`
	NodeName    string   `msgpack:"nn,omitempty"`
	Certificate []byte   `msgpack:"ce,omitempty"` // the joining host's certificate, in DER
	Issuer      []byte   `msgpack:"ci,omitempty"` // DER
	Root        []byte   `msgpack:"cr,omitempty"` // DER
	Trust       []byte   `msgpack:"tr,omitempty"`
	GossipKeys  [][]byte `msgpack:"gk,omitempty"`
	NodeRecord  []byte   `msgpack:"re,omitempty"`
	Twins       []string `msgpack:"tw,omitempty"` // IDs of other hosts with this name, at most maxTwins
	Replaces    string   `msgpack:"rp,omitempty"` // ID of the host that the joining host replaced
	Origin      int64    `msgpack:"or,omitempty"` // commands from before this log timestamp cannot be new to the joining host

	MissingLabels map[string]string `msgpack:"ml,omitempty"` // the answer to hello.Activation
}

type wirePeer struct {
	Node    fleet.NodeID `msgpack:"n"`
	Address string       `msgpack:"a"`
}

// refuseForeignID rejects a name that looks like another host's ID, which would make
// references ambiguous. The check is done by the join endpoint rather than Apply, because an
// unnamed host uses its own ID as its name.
func refuseForeignID(name string, own fleet.NodeID) error {
	if id, err := fleet.ParseNodeID(name); err == nil && id != own {
		return fleet.Errorf(fleet.Invalid, "the name %s has the form of a node ID", name).
			WithHint("choose another with --node-name NAME")
	}
	return nil
}

func writeMessage(w io.Writer, v any) error {
	b, err := wire.Marshal(v)
	if err != nil {
		return err
	}
	return wire.WriteFrame(w, b)
}
