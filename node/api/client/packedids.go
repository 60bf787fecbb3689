package client

import (
	"slices"

	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// Requests of up to packAbove bytes never need packing.
const packAbove = entry.MaxTargetNodes * len(`"mi-0123456789abcdef0",`)

// EncodeCommand returns a request as Call signs it. A list of hosts is packed only if it
// is too long for Targets.
func EncodeCommand(req ssm.SendCommandRequest) (_ []byte, err error) {
	signed := struct {
		*ssm.SendCommandRequest
		PackedInstanceIds []byte `json:"PackedInstanceIds,omitempty"`
	}{SendCommandRequest: &req}

	tooLong := func(t ssm.Target) bool { return t.Key == "InstanceIds" && len(t.Values) > entry.MaxTargetNodes }
	if i := slices.IndexFunc(req.Targets, tooLong); i >= 0 {
		if signed.PackedInstanceIds, err = entry.PackIDs(req.Targets[i].Values); err != nil {
			return nil, err
		}
		// Build a new slice, because the caller's request shares the old one.
		req.Targets = slices.Concat(req.Targets[:i], req.Targets[i+1:])
	}
	return encode(signed)
}
