package rpc

import "fleet/node/fleet"

// DrainBeginRequest asks the leader whether the caller may leave service, for an association or a command.
type DrainBeginRequest struct {
	Association string          `msgpack:"a"`
	Command     fleet.CommandID `msgpack:"c,omitempty"` // or the ID of a run that the host started
	Reboot      bool            `msgpack:"r,omitempty"` // a step of the command has asked for a reboot
	Held        bool            `msgpack:"h,omitempty"` // the caller is out of service already, so only a lock on it counts
}

// ByPerson reports whether the request is for "fleet node drain".
func (r *DrainBeginRequest) ByPerson() bool { return r.Association == "" && !r.Reboot }

// DrainBeginResponse permits the change, unless Wait is set.
type DrainBeginResponse struct {
	Wait   string `msgpack:"w,omitempty"` // the member to wait for, and why; the caller retries
	Broken bool   `msgpack:"b,omitempty"` // that member is down or has failed, so waiting may not help
}

// DrainStateResponse is self-reported by the host, so it is used only to hold back its cluster.
type DrainStateResponse struct {
	Changing bool           `msgpack:"c,omitempty"` // it is asking for its turn, or using it
	Failures []DrainFailure `msgpack:"f,omitempty"`
	Holds    []fleet.Hold   `msgpack:"h,omitempty"`
}

// HoldsReport tells the leader who keeps the caller out of service.
type HoldsReport struct {
	Holds []fleet.Hold `msgpack:"h,omitempty"`
}

// DrainFailure is a change by an association from which a host has not recovered.
type DrainFailure struct {
	Association string `msgpack:"a"`
	Reason      string `msgpack:"r"`
	Drained     bool   `msgpack:"d,omitempty"`
}

// GoBackRequest asks the leader for a slot in which to undo a failed rollout, or renews or returns one.
type GoBackRequest struct {
	Association string `msgpack:"a"`
	Holding     bool   `msgpack:"h,omitempty"` // the caller has a slot, or is out of service without one
	Done        bool   `msgpack:"d,omitempty"`
}

// GoBackResponse gives the caller a slot, unless Wait is set.
type GoBackResponse struct {
	Wait         string `msgpack:"w,omitempty"`
	PauseSeconds int    `msgpack:"p,omitempty"` // until the next request
}
