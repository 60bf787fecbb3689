package identity

import (
	"crypto/rand"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/signature"
	"fleet/node/lib/wire"
)

// Size limits of join tokens and join requests, in bytes.
const (
	MaxJoinToken   = 1 << 10
	MaxJoinRequest = 2 << 10

	maxTokenAddresses = 5
)

const redacted = "[redacted]"

// Code is an activation's secret: the seed of a key pair whose public key the fleet stores.
// Anyone who has it can enroll a host. It is shown once, when the activation is created, and
// is never sent over the network.
type Code [32]byte

// NewCode generates a random code.
func NewCode() (Code, error) {
	var c Code
	rand.Read(c[:])
	return c, nil
}

// ParseCode parses the output of Text, ignoring case, spaces and hyphens.
func ParseCode(s string) (Code, error) {
	separators := strings.NewReplacer(" ", "", "-", "")
	s = strings.ToUpper(separators.Replace(strings.TrimSpace(s)))

	// The last character has unused bits. Encoding the result again rejects a typo in them.
	b, err := codeText.DecodeString(s)
	if err != nil || len(b) != len(Code{}) || codeText.EncodeToString(b) != s {
		// Do not quote the input: it may be a real code with one typo.
		return Code{}, fleet.Errorf(fleet.Invalid, "invalid activation code: expected %d characters from A-Z and 2-7",
			codeText.EncodedLen(len(Code{})))
	}
	return Code(b), nil
}

var codeText = base32.StdEncoding.WithPadding(base32.NoPadding)

// Key is the activation's key.
func (c Code) Key() PrivateKey { return KeyFromSeed(c) }

// Text is the code in base32, to be shown once.
func (c Code) Text() string { return codeText.EncodeToString(c[:]) }

// String hides the code.
func (Code) String() string { return redacted }

// GoString hides the code.
func (Code) GoString() string { return redacted }

// Format hides the code from every verb.
func (Code) Format(f fmt.State, _ rune) { fmt.Fprint(f, redacted) }

// LogValue hides the code.
func (Code) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalText hides the code from encoders.
func (Code) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// JoinToken has everything a host needs to join: the root key's hash, an activation and
// addresses to contact. It contains the activation code and must be kept secret.
type JoinToken struct {
	Root       fleet.Digest // SHA-256 of the fleet's first root key
	Activation fleet.ActivationID
	Code       Code
	Addresses  []string // "host:port", at most 5
	RootPin    string   // Succession.Pin
}

const tokenPrefix = "fleet1_" // 1 is the version

type joinToken struct {
	Root       fleet.Digest       `msgpack:"r"`
	Activation fleet.ActivationID `msgpack:"a"`
	Code       [32]byte           `msgpack:"c"`
	Addresses  []string           `msgpack:"h"`
	RootPin    string             `msgpack:"p,omitempty"`
}

// Fleet returns the ID of the token's fleet.
func (t JoinToken) Fleet() fleet.ID { return fleet.ID(hex.EncodeToString(t.Root[:16])) }

// Encode returns the token as a string without spaces. It keeps up to 5 leading addresses, as
// many as fit in 1 KiB.
func (t JoinToken) Encode() string {
	w := joinToken{
		Root:       t.Root,
		Activation: t.Activation,
		Code:       t.Code,
		Addresses:  t.leadingAddresses(),
		RootPin:    t.RootPin,
	}
	for {
		s := tokenPrefix + base64.RawURLEncoding.EncodeToString(wire.MustMarshal(&w))
		if len(s) <= MaxJoinToken || len(w.Addresses) == 0 {
			return s
		}
		w.Addresses = w.Addresses[:len(w.Addresses)-1]
	}
}

// leadingAddresses returns as many addresses as a token may have. The result is never nil, which
// msgpack would encode differently from an empty list.
func (t JoinToken) leadingAddresses() []string {
	count := min(len(t.Addresses), maxTokenAddresses)
	return append([]string{}, t.Addresses[:count]...)
}

// ParseJoinToken parses a token, ignoring surrounding whitespace. Errors never quote the token.
func ParseJoinToken(s string) (JoinToken, error) {
	bad := func(format string, args ...any) (JoinToken, error) {
		return JoinToken{}, fleet.Errorf(fleet.Invalid, "join token: "+format, args...).
			WithHint(`copy the entire token, starting with %s, as printed by "fleet activation create"`, tokenPrefix)
	}

	s = strings.TrimSpace(s)
	if len(s) > MaxJoinToken {
		return bad("%d characters exceed the limit of %d", len(s), MaxJoinToken)
	}
	body, ok := strings.CutPrefix(s, tokenPrefix)
	if !ok {
		return bad("%w", explainWrongKind([]byte(s), errors.New("it does not start with "+tokenPrefix)))
	}

	// Accept only the canonical encoding. Strict rejects non-zero padding bits but ignores line
	// breaks, so check for those separately.
	b, err := base64.RawURLEncoding.Strict().DecodeString(body)
	if err != nil || strings.ContainsAny(body, "\r\n") {
		return bad("truncated, or contains invalid characters")
	}
	var w joinToken
	if err := decodeExact(b, MaxJoinToken, "join token", &w); err != nil {
		return bad("it is incomplete or corrupt")
	}

	if _, err := fleet.ParseActivationID(string(w.Activation)); err != nil {
		return bad("it is corrupt")
	}
	if len(w.Addresses) > maxTokenAddresses {
		return bad("%d addresses exceed the limit of %d", len(w.Addresses), maxTokenAddresses)
	}
	for _, a := range w.Addresses {
		if err := CheckAddress(a); err != nil {
			return bad("%w", err)
		}
	}
	return JoinToken{Root: w.Root, Activation: w.Activation, Code: w.Code, Addresses: w.Addresses, RootPin: w.RootPin}, nil
}

// String hides the token.
func (t JoinToken) String() string { return redacted }

// GoString hides the token.
func (t JoinToken) GoString() string { return redacted }

// Format hides the token from every verb.
func (t JoinToken) Format(f fmt.State, _ rune) { fmt.Fprint(f, redacted) }

// LogValue hides the token but includes its activation ID.
func (t JoinToken) LogValue() slog.Value {
	return slog.StringValue(fmt.Sprintf("[redacted token of activation %s]", t.Activation))
}

// MarshalText hides the token from encoders.
func (t JoinToken) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// JoinPayload is the content of a join request.
type JoinPayload struct {
	Fleet      fleet.ID           `msgpack:"f"`
	Activation fleet.ActivationID `msgpack:"x"`
	Key        fleet.PublicKey    `msgpack:"k"` // agent key; the node ID is derived from it
	Name       string             `msgpack:"n"` // empty: the activation's default name
	Address    string             `msgpack:"a"` // advertised "host:port"
	Epoch      uint32             `msgpack:"e"` // Unix seconds; orders changes of the address
}

type joinPayload struct {
	Version     uint8 `msgpack:"v"`
	JoinPayload `msgpack:",inline"`
}

// JoinRequest is a JoinPayload signed by both the agent key and the activation key, which
// proves that the host has the agent key and the activation code.
type JoinRequest struct {
	Payload  []byte `msgpack:"p"`
	AgentSig []byte `msgpack:"a"`
	CodeSig  []byte `msgpack:"c"`
}

// NewJoinRequest signs p; its Key must be that of agent.
func NewJoinRequest(p JoinPayload, agent PrivateKey, code Code) ([]byte, error) {
	if p.Key != agent.Public() {
		return nil, fleet.Errorf(fleet.Invalid, "join request: the key is not the agent's")
	}
	if err := p.check(); err != nil {
		return nil, err
	}

	payload := wire.MustMarshal(&joinPayload{1, p})
	return wire.MustMarshal(&JoinRequest{
		Payload:  payload,
		AgentSig: agent.Sign(UseJoin, payload),
		CodeSig:  code.Key().Sign(UseJoin, payload),
	}), nil
}

// ParseJoinRequest parses and validates a join request without verifying its signatures. Call
// Verify after looking up the activation.
func ParseJoinRequest(b []byte) (JoinPayload, *JoinRequest, error) {
	var r JoinRequest
	if err := decodeExact(b, MaxJoinRequest, "join request", &r); err != nil {
		return JoinPayload{}, nil, err
	}
	p, err := r.payload()
	if err != nil {
		return JoinPayload{}, nil, err
	}
	return p, &r, nil
}

func (r *JoinRequest) payload() (JoinPayload, error) {
	var p joinPayload
	if err := decodeExact(r.Payload, MaxJoinRequest, "join request", &p); err != nil {
		return JoinPayload{}, err
	}
	if err := checkVersion("join request", p.Version); err != nil {
		return JoinPayload{}, err
	}
	return p.JoinPayload, p.check()
}

// Verify checks both signatures: that of the agent key in the payload and that
// of the activation's key. Errors are of kind Unauthenticated.
func (r *JoinRequest) Verify(activation fleet.PublicKey) error {
	p, err := r.payload()
	if err != nil {
		return err
	}

	// Both signatures cover the same bytes, so with equal keys one could be copied to make the other.
	if p.Key == activation {
		return fleet.Errorf(fleet.Unauthenticated, "join request: the agent key must differ from the activation key")
	}
	if !r.isSignedBy(p.Key, r.AgentSig) {
		return fleet.Errorf(fleet.Unauthenticated, "join request: not signed by its agent key")
	}
	if !r.isSignedBy(activation, r.CodeSig) {
		return fleet.Errorf(fleet.Unauthenticated, "join request: the activation code is wrong").
			WithHint("create a new activation and copy the entire join token")
	}
	return nil
}

// isSignedBy is like the function Verify, but remembers a success. The leader checks each request
// twice: before it proposes the log entry, and when it applies it.
func (r *JoinRequest) isSignedBy(key fleet.PublicKey, sig []byte) bool {
	return !key.IsZero() && signature.VerifyCached(key, signedBytes(UseJoin, r.Payload), sig)
}

func (p *JoinPayload) check() error {
	if _, err := fleet.ParseID(string(p.Fleet)); err != nil {
		return err
	}
	if _, err := fleet.ParseActivationID(string(p.Activation)); err != nil {
		return err
	}
	if p.Key.IsZero() {
		return fleet.Errorf(fleet.Invalid, "join request: there is no agent key")
	}
	if p.Name != "" {
		if err := fleet.CheckNodeName(p.Name); err != nil {
			return err
		}
	}
	return CheckAddress(p.Address)
}
