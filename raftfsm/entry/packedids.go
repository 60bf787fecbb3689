package entry

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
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
		digits := "0" + id[len(nodeIDPrefix):]
		packed, err = hex.AppendDecode(packed, []byte(digits))
		if err != nil {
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
	ids, err := unpack(r.PackedInstanceIds)
	if err != nil {
		return err
	}

	target := fleet.Target{Key: "InstanceIds", Values: ids}
	r.Targets = append([]fleet.Target{target}, r.Targets...)
	r.PackedInstanceIds = nil
	return nil
}

// Hosts returns the IDs in PackedInstanceIds, or nil if it is empty.
func (r *SignalV1) Hosts() ([]string, error) {
	if r.PackedInstanceIds == "" {
		return nil, nil
	}
	packed, err := base64.StdEncoding.DecodeString(r.PackedInstanceIds)
	if err != nil {
		return nil, invalidf("InvalidTarget", "PackedInstanceIds is not valid base64")
	}
	return unpack(packed)
}

// ErrPackedRollout rejects a SignalV1 for which NamesPackedHosts is true.
var ErrPackedRollout = fleet.Errorf(fleet.Invalid, "PackedInstanceIds requires release 0.4.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// NamesPackedHosts reports whether a SignalV1 has the field that voters below Level6 reject.
// They reject it even if its value is empty.
func NamesPackedHosts(request []byte) bool {
	var fields struct{ PackedInstanceIds json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.PackedInstanceIds != nil
}

func unpack(packed []byte) ([]string, error) {
	if n := len(packed); n == 0 || n%packedIDSize != 0 || n > fleet.MaxHosts*packedIDSize {
		return nil, invalidf("InvalidTarget", "PackedInstanceIds must have 1 to %d IDs of %d bytes", fleet.MaxHosts, packedIDSize)
	}

	ids := make([]string, 0, len(packed)/packedIDSize)
	for id := range slices.Chunk(packed, packedIDSize) {
		digits := hex.EncodeToString(id)
		if digits[0] != '0' {
			return nil, invalidf("InvalidTarget", "invalid ID %s in PackedInstanceIds: expected a leading 0", digits)
		}
		ids = append(ids, nodeIDPrefix+digits[1:])
	}
	return ids, nil
}
