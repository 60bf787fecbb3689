package identity

// Releases before 0.5.0 reject a token or credential with an unknown field. This file stores the
// trust floor in fields that they already accept.

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
)

// A join token has the floor in its activation code, which is otherwise random:
//
//	18 random bytes | epoch (4) | version (4) | marker (6)
//
// The marker is a hash of the rest. It distinguishes such a code from one that is all random.
// The root pin has a field of its own.
const (
	codeEpochAt   = 18
	codeVersionAt = 22
	codeMarkerAt  = 26
)

// NewCodeWithFloor generates a code for a join token that accepts no trust.json below a floor.
// The token's RootPin must be that of the floor.
func NewCodeWithFloor(floor TrustFloor) Code {
	var c Code
	rand.Read(c[:codeEpochAt])
	binary.BigEndian.PutUint32(c[codeEpochAt:], floor.Epoch)
	binary.BigEndian.PutUint32(c[codeVersionAt:], floor.Version)
	copy(c[codeMarkerAt:], c.floorMarker())
	return c
}

func (c Code) floorMarker() []byte {
	sum := sha256.Sum256(slices.Concat([]byte("fleet trust floor\x00"), c[:codeMarkerAt]))
	return sum[:len(c)-codeMarkerAt]
}

// Floor returns the token's trust floor. It is zero for the token of an earlier release.
func (t JoinToken) Floor() TrustFloor {
	if !bytes.Equal(t.Code[codeMarkerAt:], t.Code.floorMarker()) {
		return TrustFloor{}
	}
	return TrustFloor{
		Epoch:   binary.BigEndian.Uint32(t.Code[codeEpochAt:]),
		Version: binary.BigEndian.Uint32(t.Code[codeVersionAt:]),
		RootPin: t.RootPin,
	}
}

// A credential has the floor as its last address. An earlier release tries that address like any
// other, and fails at once without a DNS query, because the name has an empty label.
const (
	floorAddressPrefix = "trust-floor."
	floorAddressSuffix = "..invalid:1"
)

// withFloorAddress returns the addresses of a credential file.
func withFloorAddress(addresses []string, floor TrustFloor) []string {
	if floor.IsZero() {
		return addresses
	}
	return append(slices.Clip(addresses), floorAddressPrefix+floor.String()+floorAddressSuffix)
}

// splitFloorAddress is the inverse of withFloorAddress. An earlier release may have moved the
// floor to another position.
func splitFloorAddress(stored []string) (addresses []string, floor TrustFloor, _ error) {
	for _, address := range stored {
		text, hasPrefix := strings.CutPrefix(address, floorAddressPrefix)
		text, hasSuffix := strings.CutSuffix(text, floorAddressSuffix)
		if !hasPrefix || !hasSuffix {
			addresses = append(addresses, address)
			continue
		}

		found, err := ParseTrustFloor(text)
		if err != nil {
			return nil, TrustFloor{}, err
		}
		if found.Above(floor) {
			floor = found
		}
	}
	return addresses, floor, nil
}
