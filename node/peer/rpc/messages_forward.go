package rpc

// These messages wrap a request that one voter passes to another: an operator's request for the
// leader, or a call for a host that is connected to the other voter.

import "fleet/node/fleet"

// ForwardRequest forwards an operator's signed request, unchanged, from a voter to the leader.
// It is forwarded only once: a recipient that is not the leader returns NotLeader.
type ForwardRequest struct {
	Operation string             `msgpack:"o"`
	Body      []byte             `msgpack:"b"`           // exact JSON
	Proof     []byte             `msgpack:"p"`           // identity.SignProof
	Operator  fleet.OperatorName `msgpack:"u,omitempty"` // as authenticated by the voter; the leader verifies the proof itself
	Source    string             `msgpack:"s,omitempty"` // the address of the operator's client
	Claimed   string             `msgpack:"c,omitempty"` // see entry.Authority
}

const maxProofBytes = 1 << 10

// Validate checks the names and sizes.
func (r *ForwardRequest) Validate() error {
	if r.Operator != "" {
		if _, err := fleet.ParseOperatorName(string(r.Operator)); err != nil {
			return err
		}
	}
	if err := checkText("operation", r.Operation, maxShortText); err != nil {
		return err
	}
	return checkSizes(size{"body", len(r.Body), fleet.MaxChangeRequest}, size{"proof", len(r.Proof), maxProofBytes})
}

// ForwardResponse is the operation's answer, JSON.
type ForwardResponse struct {
	Body []byte `msgpack:"b"`
}

// RelayRequest asks a quorum member to call a host over that host's reverse connection.
type RelayRequest struct {
	Node   fleet.NodeID `msgpack:"n"`
	Method string       `msgpack:"m"`
	Body   []byte       `msgpack:"b"` // the encoded request
}

// Validate checks the node ID and the size.
func (r *RelayRequest) Validate() error {
	if err := checkNode(r.Node); err != nil {
		return err
	}
	return checkSizes(size{"method", len(r.Method), maxShortText}, size{"body", len(r.Body), maxRelayed})
}

// RelayResponse is the host's response. Found is false if the host is not connected to the
// relaying member.
type RelayResponse struct {
	Found bool       `msgpack:"f,omitempty"`
	Body  []byte     `msgpack:"b,omitempty"` // the encoded response
	Error *errorBody `msgpack:"e,omitempty"` // the host's error, instead of Body
}

// Err returns the host's error, or nil if the call succeeded or the host was not found.
func (r *RelayResponse) Err() error {
	if r.Error == nil {
		return nil
	}
	return r.Error.toError()
}
