package entry

import (
	"encoding/hex"
	"slices"

	"fleet/node/fleet"
)

// A packed ID is a node ID's 17 hex digits, padded with a leading zero and decoded to 9 bytes.
// In JSON, the packed IDs of a full fleet are about as large as MaxTargetNodes IDs in text, so
// they fit within the size limit of a log entry.
const (
	packedIDSize = 9
	nodeIDPrefix = "mi-"
)

// PackIDs returns the value of SendCommandV1.PackedInstanceIds for some hosts.
func PackIDs(ids []string) (packed []byte, err error) {
	for _, id := range ids {
		if _, err := fleet.ParseNodeID(id); err != nil {
			return nil, err
		}
		if packed, err = hex.AppendDecode(packed, []byte("0"+id[len(nodeIDPrefix):])); err != nil {
			return nil, err
		}
	}
	return packed, nil
}

// unpackIDs replaces PackedInstanceIds with the target that it stands for.
func (r *SendCommandV1) unpackIDs() error {
	if r.PackedInstanceIds == nil {
		return nil
	}
	if n := len(r.PackedInstanceIds); n == 0 || n%packedIDSize != 0 || n > fleet.MaxHosts*packedIDSize {
		return invalidf("InvalidTarget", "PackedInstanceIds must have 1 to %d IDs of %d bytes", fleet.MaxHosts, packedIDSize)
	}
	ids := make([]string, 0, len(r.PackedInstanceIds)/packedIDSize)
	for id := range slices.Chunk(r.PackedInstanceIds, packedIDSize) {
		digits := hex.EncodeToString(id)
		if digits[0] != '0' {
			return invalidf("InvalidTarget", "invalid ID %s in PackedInstanceIds: expected a leading 0", digits)
		}
		ids = append(ids, nodeIDPrefix+digits[1:])
	}
	r.Targets, r.PackedInstanceIds = append([]fleet.Target{{Key: "InstanceIds", Values: ids}}, r.Targets...), nil
	return nil
}
