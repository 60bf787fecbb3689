package rpc

import (
	"fleet/node/fleet"
)

// PatchStateRequest asks a host what patching is doing to it, or has left behind.
type PatchStateRequest struct {
	Command fleet.CommandID `msgpack:"c,omitempty"` // the installation that the caller believes is running
}

// PatchStateResponse is the host's own account. It can only hold other hosts back.
type PatchStateResponse struct {
	Drained bool   `msgpack:"d,omitempty"`
	Trouble string `msgpack:"t,omitempty"` // why the host is not in service after an installation
	Stalled string `msgpack:"s,omitempty"` // where the running installation has stopped making progress
	Waiting string `msgpack:"w,omitempty"` // what it is waiting for

	ServiceDown bool `msgpack:"x,omitempty"` // a service has been down since the installation
}

// PatchBeginRequest asks the leader whether the caller may leave service and install its plan.
type PatchBeginRequest struct {
	Command  fleet.CommandID `msgpack:"c"`
	Packages []string        `msgpack:"p,omitempty"` // as "name.arch version"
	Drains   bool            `msgpack:"d,omitempty"`
	Waited   int64           `msgpack:"w,omitempty"` // nanoseconds since it first asked
}

// PatchBeginResponse lets the host begin, unless it has Wait or Stop.
type PatchBeginResponse struct {
	Wait  string `msgpack:"w,omitempty"` // for whom; the host asks again
	Stop  string `msgpack:"s,omitempty"` // why it must not install
	Watch int    `msgpack:"l,omitempty"` // the least seconds for which it watches its services
}
