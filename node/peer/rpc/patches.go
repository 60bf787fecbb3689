package rpc

import (
	"fleet/node/fleet"
)

// PatchStateRequest asks a host for the state of its running or last patch installation.
type PatchStateRequest struct {
	Command fleet.CommandID `msgpack:"c,omitempty"` // the installation that the caller believes is running
}

// PatchStateResponse is self-reported by the host, so it is used only to hold back the
// patching of other hosts.
type PatchStateResponse struct {
	Drained bool   `msgpack:"d,omitempty"`
	Trouble string `msgpack:"t,omitempty"` // why the host is not in service after an installation
	Stalled string `msgpack:"s,omitempty"` // where the running installation has stopped making progress
	Waiting string `msgpack:"w,omitempty"` // what it is waiting for

	ServiceDown bool `msgpack:"x,omitempty"` // a service has been down since the installation

	Holds []fleet.Hold `msgpack:"h,omitempty"` // of all owners
}

// PatchBeginRequest asks the leader whether the caller may leave service and install its plan.
type PatchBeginRequest struct {
	Command  fleet.CommandID `msgpack:"c"`
	Packages []string        `msgpack:"p,omitempty"` // what needs a canary: "name.arch version", and the same with each service that runs
	Drains   bool            `msgpack:"d,omitempty"`
	Waited   int64           `msgpack:"w,omitempty"` // nanoseconds since it first asked
}

// PatchBeginResponse permits the installation, unless Wait or Stop is set.
type PatchBeginResponse struct {
	Wait  string `msgpack:"w,omitempty"` // the hosts to wait for; the caller retries
	Stop  string `msgpack:"s,omitempty"` // why it must not install
	Watch int    `msgpack:"l,omitempty"` // minimum time, in seconds, for which the host monitors its services
}
