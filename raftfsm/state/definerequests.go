package state

// This file stores the signed requests that changed definitions, such as documents and parameters.
// They are kept so that the definitions in a snapshot can be verified. definitionrefs.go deletes a
// request when no definition refers to it.

import (
	"encoding/binary"
	"slices"

	"fleet/raftfsm/entry"
)

// DefineRequest is a signed Define request, keyed by log index. It is kept while any version,
// label or annotation refers to it.
type DefineRequest struct {
	Index   uint64 `msgpack:"i"`
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"`
	Proof   []byte `msgpack:"p"`

	// More has the other requests of a Change entry. They share the index and the signer, and are
	// kept together.
	More []DefinePart `msgpack:"m,omitempty"`

	// Attestation replaces Proof for a parameter that a runbook stored, or that has expired.
	Attestation *entry.Attestation `msgpack:"a,omitempty"`
}

// DefinePart is a further request in the log entry of a DefineRequest.
type DefinePart struct {
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"`
	Proof   []byte `msgpack:"p"`
}

// Parts returns each request of the log entry on its own.
func (r *DefineRequest) Parts() []*DefineRequest {
	parts := []*DefineRequest{{Index: r.Index, Stamp: r.Stamp, Request: r.Request, Proof: r.Proof, Attestation: r.Attestation}}
	for _, p := range r.More {
		parts = append(parts, &DefineRequest{Index: r.Index, Stamp: p.Stamp, Request: p.Request, Proof: p.Proof})
	}
	return parts
}

func definedIndex(index uint64) string { return string(binary.BigEndian.AppendUint64(nil, index)) }

// DefineRequest returns the signed request at a log index, or nil if it is no longer stored.
func (v View) DefineRequest(index uint64) *DefineRequest {
	if r := first[defined[*DefineRequest]](v, "definedrequests", "id", definedIndex(index)); r != nil {
		return r.value
	}
	return nil
}

// DefineRequests returns all stored Define requests, oldest first.
func (v View) DefineRequests() []*DefineRequest {
	var out []*DefineRequest
	for _, r := range all[defined[*DefineRequest]](v, "definedrequests", "id") {
		out = append(out, r.value)
	}
	return out
}

// SingleDefineRequests is like DefineRequests, but lists each request of a Change entry on its own.
func (v View) SingleDefineRequests() (out []*DefineRequest) {
	for _, r := range v.DefineRequests() {
		out = append(out, r.Parts()...)
	}
	return out
}

// PutDefineRequest adds a single request that versions are about to refer to. It joins those that
// already have its log index.
func (t *Txn) PutDefineRequest(r *DefineRequest) {
	row := &defined[*DefineRequest]{key: definedIndex(r.Index), value: r, size: len(r.Request) + len(r.Proof)}
	t.addBytes(row.size)

	if earlier := first[defined[*DefineRequest]](t.View, "definedrequests", "id", row.key); earlier != nil {
		joined := *earlier.value
		joined.More = append(slices.Clone(joined.More), DefinePart{Stamp: r.Stamp, Request: r.Request, Proof: r.Proof})
		row.value = &joined
		row.size += earlier.size
		row.refs = earlier.refs
	}
	t.put("definedrequests", row)
}
