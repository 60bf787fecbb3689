package identity

import (
	"encoding/base64"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

const (
	// MaxActivationCode is SSM's limit, in characters.
	MaxActivationCode = 250

	activationCodePrefix = "fleet1c_" // 1 is the version
)

// activationCode is a join token without the activation's ID.
type activationCode struct {
	Root      fleet.Digest `msgpack:"r"`
	Code      [32]byte     `msgpack:"c"`
	Addresses []string     `msgpack:"h"`
	RootPin   string       `msgpack:"p,omitempty"`
}

// ActivationCode returns the token as SSM's ActivationCode, which must be kept secret. It
// keeps the leading addresses that fit: at least two IPv6 or four IPv4 addresses, or half as
// many with a RootPin.
func (t JoinToken) ActivationCode() string {
	w := activationCode{Root: t.Root, Code: t.Code, Addresses: t.leadingAddresses(), RootPin: t.RootPin}
	for {
		s := activationCodePrefix + base64.RawURLEncoding.EncodeToString(wire.MustMarshal(&w))
		if len(s) <= MaxActivationCode || len(w.Addresses) == 0 {
			return s
		}
		w.Addresses = w.Addresses[:len(w.Addresses)-1]
	}
}

// IsActivationCode reports whether text starts like an activation code.
func IsActivationCode(text string) bool {
	return strings.HasPrefix(strings.TrimSpace(text), activationCodePrefix)
}

// ParseActivationCode returns the token for an activation's ID and code. Errors quote
// neither, because the two may have been swapped.
func ParseActivationCode(id, code string) (JoinToken, error) {
	bad := func(what string) (JoinToken, error) {
		return JoinToken{}, fleet.Errorf(fleet.Invalid, "invalid activation %s", what).
			WithHint("copy the ActivationId and the entire ActivationCode, which starts with %s, from the response to CreateActivation",
				activationCodePrefix)
	}

	activation, err := fleet.ParseActivationID(id)
	if err != nil {
		return bad("ID")
	}

	code = strings.TrimSpace(code)
	b, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(code, activationCodePrefix))
	if err != nil {
		return bad("code")
	}
	var w activationCode
	if err := decodeExact(b, MaxActivationCode, "activation code", &w); err != nil {
		return bad("code")
	}

	t := JoinToken{Root: w.Root, Activation: activation, Code: w.Code, Addresses: w.Addresses, RootPin: w.RootPin}
	if t.ActivationCode() != code || len(code) > MaxActivationCode { // the round trip validates the prefix and all limits
		return bad("code")
	}
	for _, a := range t.Addresses {
		if CheckAddress(a) != nil {
			return bad("code")
		}
	}
	return t, nil
}
