package keyring

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// answerInputKey returns the key of a command's sealed input to a target that has not finished it.
func (k *Keyring) answerInputKey(ctx context.Context, peer identity.Peer, req *rpc.InputKeyRequest) (*rpc.InputKeyResponse, error) {
	live, err := k.host.Read(ctx)
	if err != nil {
		return nil, err
	}
	store := live.Snapshot()

	command := store.Command(req.Command)
	if command == nil || !isUnfinishedTarget(store, command, peer.Node) {
		return nil, fleet.Errorf(fleet.Denied, "command %.40s is not running on this host", req.Command)
	}
	key, err := k.InputKey(store, command)
	if err != nil {
		return nil, err
	}
	return &rpc.InputKeyResponse{Key: key}, nil
}

func isUnfinishedTarget(store *state.Store, command *fleet.Command, host fleet.NodeID) bool {
	index, isTarget := slices.BinarySearch(command.Targets, host)
	if !isTarget {
		return false
	}
	row := store.Invocation(command.ID, uint32(index))
	return row != nil && !row.State.Final()
}

// InputKey returns the key of a command's sealed input, if the input was sealed for that command. The
// caller must have checked permissions.
func (k *Keyring) InputKey(store *state.Store, command *fleet.Command) ([]byte, error) {
	var parameters wire.StringMap
	if err := wire.Unmarshal(command.Parameters, &parameters); err != nil {
		return nil, err
	}

	// The commands that voters derive have no signed request, and so no sealed input.
	request := store.Request(entry.KindSendCommand, string(command.ID))
	if request == nil {
		return nil, fleet.Errorf(fleet.Denied, "command %s has no sealed input", command.ID)
	}
	proof, err := identity.ParseProof(request.Proof)
	if err != nil {
		return nil, err
	}

	binding := secrets.InputBinding{
		Operator:   proof.Operator,
		Signer:     proof.Key,
		Document:   command.Document,
		RunAs:      command.RunAs,
		Parameters: parameters,
	}
	return secrets.OpenInputKey(binding, k.Open)
}
