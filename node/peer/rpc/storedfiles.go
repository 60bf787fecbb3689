package rpc

import "fleet/node/fleet"

// StoredSet is the stored files of one definition.
type StoredSet struct {
	Type     string         `msgpack:"t"`
	Name     string         `msgpack:"n"`
	Manifest fleet.Digest   `msgpack:"m"`
	Stores   []fleet.NodeID `msgpack:"s"`
	Former   []fleet.NodeID `msgpack:"f,omitempty"` // hosts that were its stores, and may still have the files

	// Title names the set in messages, such as "package shop 1.0". It is not sent to other hosts.
	Title string `msgpack:"-"`
}

// StoredSetsResponse lists all stored files that definitions name.
type StoredSetsResponse struct {
	Epoch uint32      `msgpack:"e"`
	Sets  []StoredSet `msgpack:"s,omitempty"`
}

// StoreStateRequest asks a store host about some sets.
type StoreStateRequest struct {
	Manifests []fleet.Digest `msgpack:"m,omitempty"`
}

// StoreStateResponse is the result of the host's last check.
type StoreStateResponse struct {
	Missing []int  `msgpack:"m,omitempty"` // for each manifest, the number of files, or fleet.UnknownFiles
	Spare   int64  `msgpack:"s"`           // bytes that the host can still store
	Problem string `msgpack:"p,omitempty"` // why the last repair failed
}

// SnapshotRequest asks which snapshot the caller uses for a command.
type SnapshotRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Name    string          `msgpack:"n,omitempty"` // a snapshot or label; empty for the host's default
}

// SnapshotResponse is empty if the host uses its own repositories.
type SnapshotResponse struct {
	Problem string      `msgpack:"p,omitempty"` // why the name selects no snapshot
	Content []byte      `msgpack:"c,omitempty"` // of the selected snapshot's definition
	Sets    []StoredSet `msgpack:"s,omitempty"` // the selected snapshot, then the others, newest first
}

// PackageRequest asks for a version of a software package.
type PackageRequest struct {
	Name    string `msgpack:"n"`
	Version string `msgpack:"v,omitempty"` // as in its manifest; empty for the default

	Scheduled bool `msgpack:"s,omitempty"` // the host started the run itself, for an association
}

// PackageResponse has either Problem or Content.
type PackageResponse struct {
	Problem string `msgpack:"p,omitempty"` // why there is no such version
	Content []byte `msgpack:"c,omitempty"` // of the definition
}
