package ticket

import (
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

const (
	// MaxResult is the size of the largest signed result, in bytes.
	MaxResult = 1 << 10

	// MaxReason is the length of the longest reason, in bytes.
	MaxReason = 256
)

// Result is a host's final report for one command. Voters store its fields rather than its
// bytes, which Encode reproduces.
type Result struct {
	Fleet   fleet.ID              `msgpack:"f"`
	Command fleet.CommandID       `msgpack:"m"`
	Attempt uint32                `msgpack:"a"`
	Index   uint32                `msgpack:"i"` // the host's index among the targets
	Node    fleet.NodeID          `msgpack:"n"`
	State   fleet.InvocationState `msgpack:"s"` // always final; intermediate states are never signed
	Code    int32                 `msgpack:"c"` // exit code; -1 before a step ran
	Started int64                 `msgpack:"b"` // Unix nanoseconds by the host's clock; 0 if it did not start
	Ended   int64                 `msgpack:"e"`

	Detail     fleet.Digest `msgpack:"d"` // digest of the detail blob; zero if there is none
	DetailSize uint32       `msgpack:"z"`
	Reason     string       `msgpack:"r"` // human-readable; at most 256 bytes

	// Results that were stored below feature level 8 have neither of these.
	ReasonCodes []fleet.ReasonCode `msgpack:"rc,omitempty"`
	PatchRemark *fleet.PatchRemark `msgpack:"pr,omitempty"`
}

type result struct {
	Version uint8 `msgpack:"v"`
	Result  `msgpack:",inline"`
}

// Hosts sign results in package identity's envelope, so only the codec's validation helpers are used.
var resultCodec = codec{name: "result", version: 1}

// SignedResult is the wire form of a Result.
type SignedResult struct {
	Result
	Payload, Signature []byte
}

// Encode returns the payload that the host signs. The encoding is deterministic, so a stored
// row can be verified against its signature.
func (r Result) Encode() []byte { return wire.MustMarshal(&result{1, r}) }

// SignResult signs r with the host's agent key. It truncates a long reason and replaces
// invalid UTF-8. It returns nil if the state is not final, since such a result could be
// replayed after the state changed.
func SignResult(agent identity.PrivateKey, r Result) []byte {
	if !r.State.Valid() || !r.State.Final() {
		return nil
	}

	r.Reason = strings.ToValidUTF8(r.Reason, "\uFFFD")
	if len(r.Reason) > MaxReason {
		r.Reason = strings.ToValidUTF8(r.Reason[:MaxReason], "") // drops a character that the cut splits
	}
	if r.PatchRemark != nil {
		r.PatchRemark = new(r.PatchRemark.Shortened())
	}

	payload := r.Encode()
	return identity.EncodeSigned(payload, agent.Sign(identity.UseResult, payload))
}

// ParseResult reads a signed result and checks its form; it does not verify the
// signature.
func ParseResult(b []byte) (*SignedResult, error) {
	var r result
	payload, signature, err := identity.DecodeSigned(b, MaxResult, resultCodec.name, &r)
	if err != nil {
		return nil, err
	}

	if err := resultCodec.checkHeader(r.Version, r.Fleet, r.Command); err != nil {
		return nil, err
	}
	if _, err := fleet.ParseNodeID(string(r.Node)); err != nil {
		return nil, resultCodec.errMalformed("%w", err)
	}
	if !r.State.Valid() || !r.State.Final() {
		return nil, resultCodec.errMalformed("state %d is not final", r.State)
	}
	if len(r.Reason) > MaxReason || !utf8.ValidString(r.Reason) {
		return nil, resultCodec.errMalformed("the reason must be valid UTF-8 of at most %d bytes", MaxReason)
	}
	if err := fleet.CheckReasonCodes(r.ReasonCodes, r.PatchRemark); err != nil {
		return nil, resultCodec.errMalformed("%w", err)
	}
	if r.Started < 0 || r.Ended < 0 {
		return nil, resultCodec.errMalformed("a time is negative")
	}
	return &SignedResult{r.Result, payload, signature}, nil
}

// Verify checks that the result is signed by the host with the given agent key. The error is
// of kind Unauthenticated.
func (s *SignedResult) Verify(agent fleet.PublicKey) error {
	if s.Node != fleet.NodeIDOf(agent) || !ResultSignedBy(agent, s.Payload, s.Signature) {
		return fleet.Errorf(fleet.Unauthenticated, "result: not signed by %s", s.Node)
	}
	return nil
}
