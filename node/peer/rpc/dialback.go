package rpc

// DialBackResponse reports whether the caller answered at its registered address.
type DialBackResponse struct {
	TCP bool `msgpack:"t,omitempty"`
	UDP bool `msgpack:"u,omitempty"` // tried only if TCP is true
}
