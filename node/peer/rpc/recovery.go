package rpc

// HeldResponse describes what a host kept from before a restore. All text in it is untrusted.
type HeldResponse struct {
	Associations []HeldVersion `msgpack:"a,omitempty"` // the last run of each
	Parameters   []HeldVersion `msgpack:"p,omitempty"` // the version of each that applications get
}

// HeldVersion identifies a version. Its number alone does not, because a restore reuses numbers.
type HeldVersion struct {
	Name     string `msgpack:"n"`
	Version  uint32 `msgpack:"v"`
	Revision string `msgpack:"r,omitempty"` // set for an association
	Stamp    int64  `msgpack:"s,omitempty"` // set for a parameter
	Settled  bool   `msgpack:"d,omitempty"` // the host has also run the assigned revision of a run-once association
}
