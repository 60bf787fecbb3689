package state

import (
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Nonce records that a proof was used, to prevent replay until it expires.
type Nonce struct {
	Key      fleet.KeyID  `msgpack:"k"`
	Nonce    [16]byte     `msgpack:"n"`
	NotAfter int64        `msgpack:"a"`
	Kind     entry.Kind   `msgpack:"t"`
	Body     fleet.Digest `msgpack:"b"` // digest of the request
	Object   string       `msgpack:"o"` // ID of the object that the entry created or changed, used to answer retries
}

func nonceKey(key fleet.KeyID, nonce [16]byte) string { return string(key[:]) + string(nonce[:]) }

// Nonce returns the record of a used proof, or nil if it was not used or has expired.
func (v View) Nonce(key fleet.KeyID, nonce [16]byte) *Nonce {
	return first[Nonce](v, "nonces", "id", nonceKey(key, nonce))
}

// Nonces returns all records of used proofs.
func (v View) Nonces() []*Nonce { return all[Nonce](v, "nonces", "id") }

// nonceCount counts a key's stored nonces, so that they can be limited.
type nonceCount struct {
	key fleet.KeyID
	n   int
}

// NonceCount returns how many unexpired records a key has.
func (v View) NonceCount(key fleet.KeyID) int {
	if row := first[nonceCount](v, "noncecounts", "id", string(key[:])); row != nil {
		return row.n
	}
	return 0
}

// PutNonce adds a record that is not there yet.
func (t *Txn) PutNonce(n *Nonce) {
	t.put("nonces", n)
	t.put("noncecounts", &nonceCount{n.Key, t.NonceCount(n.Key) + 1})
}

// PruneNonces removes up to limit nonces whose proofs expired before stamp.
func (t *Txn) PruneNonces(stamp int64, limit int) {
	it, err := t.txn.Get("nonces", "expiry")
	if err != nil {
		panic(err) // the schema is a constant
	}

	var expired []*Nonce // collect first, because deleting invalidates the iterator
	for n := range rowsOf[Nonce](it) {
		if n.NotAfter >= stamp || len(expired) >= limit {
			break
		}
		expired = append(expired, n)
	}

	for _, n := range expired {
		t.remove("nonces", n)
		if left := t.NonceCount(n.Key) - 1; left > 0 {
			t.put("noncecounts", &nonceCount{n.Key, left})
		} else {
			t.remove("noncecounts", &nonceCount{n.Key, 0})
		}
	}
}

// Request is the signed request behind an object, such as an operator's for a command or a
// host's for its enrollment. It is kept as long as the object, so that Restore can verify
// snapshots against it.
type Request struct {
	Kind    entry.Kind `msgpack:"k"`
	Object  string     `msgpack:"o"`
	Stamp   int64      `msgpack:"s"` // fleet time at which the entry was applied
	Request []byte     `msgpack:"q"`
	Proof   []byte     `msgpack:"p"` // nil for a request signed by a host

	Attestation *entry.Attestation `msgpack:"a,omitempty"` // replaces Proof for a label that an execution set
}

func requestKey(kind entry.Kind, object string) string { return string([]byte{byte(kind)}) + object }

// Request returns an object's signed request of the given kind, or nil.
func (v View) Request(kind entry.Kind, object string) *Request {
	return first[Request](v, "requests", "id", requestKey(kind, object))
}

// Requests returns all signed requests, sorted by kind and object.
func (v View) Requests() []*Request { return all[Request](v, "requests", "id") }

// RequestsBelow returns the requests of a kind whose object starts with prefix, by object.
func (v View) RequestsBelow(kind entry.Kind, prefix string) (rows []*Request) {
	it, err := v.begin().LowerBound("requests", "id", requestKey(kind, prefix))
	if err != nil {
		panic(err) // the schema is a constant
	}

	for r := range rowsOf[Request](it) {
		if r.Kind != kind || !strings.HasPrefix(r.Object, prefix) {
			break
		}
		rows = append(rows, r)
	}
	return rows
}

// PutRequest stores a signed request.
func (t *Txn) PutRequest(r *Request) { t.put("requests", r) }

// DeleteRequest removes a signed request.
func (t *Txn) DeleteRequest(r *Request) { t.remove("requests", r) }
