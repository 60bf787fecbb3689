package entry

import (
	"encoding/base64"
	"math"
	"regexp"
	"sync"
	"time"

	"fleet/node/fleet"
)

// CreateActivation allows hosts to enroll. Its request is a CreateActivationV1, and its ID
// becomes the activation's ID.
type CreateActivation struct{ Authority }

// Kind returns KindCreateActivation.
func (*CreateActivation) Kind() Kind { return KindCreateActivation }

// Check validates the fields.
func (a *CreateActivation) Check() error { return a.check(withID) }

// DeleteActivation revokes an activation. Its request is a DeleteActivationV1.
type DeleteActivation struct{ Authority }

// Kind returns KindDeleteActivation.
func (*DeleteActivation) Kind() Kind { return KindDeleteActivation }

// Check validates the fields.
func (a *DeleteActivation) Check() error { return a.check(withoutID) }

// Limits of an activation.
const (
	MaxRegistrations   = 1000
	MaxActivationLife  = 30 * 24 * time.Hour // measured from creation
	DefaultActivation  = 24 * time.Hour      // lifetime if the request sets no expiry
	maxDescription     = 256
	maxIamRole         = 64
	maxSecondsOfExpiry = float64(MaxStamp / int64(time.Second))
)

// The ASCII part of SSM's pattern for DefaultInstanceName.
var defaultNamePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9 _.:/=+@-]{0,256}$`) })

// CreateActivationV1 is the signed request to create an activation.
type CreateActivationV1 struct {
	Description         string  `json:"Description,omitempty"`         // at most 256 characters
	DefaultInstanceName string  `json:"DefaultInstanceName,omitempty"` // for hosts that give no name
	RegistrationLimit   int64   `json:"RegistrationLimit,omitempty"`   // 1 to 1000 hosts; absent or 0 is 1
	ExpirationDate      float64 `json:"ExpirationDate,omitempty"`      // Unix seconds, as in SSM; defaults to one day after creation
	Tags                []Tag   `json:"Tags,omitempty"`                // become the labels of each host
	PublicKey           string  `json:"PublicKey"`                     // Ed25519, standard base64; the activation code is its seed

	// Replaces is the ID of a node to replace. The enrolling host inherits its name and labels,
	// and the same entry removes it.
	Replaces string `json:"Replaces,omitempty"`

	// These fields have no effect, and are stored only to be returned to SSM clients. They require
	// Level5.
	IamRole     string `json:"IamRole,omitempty"`
	LiteralTags bool   `json:"LiteralTags,omitempty"` // the client wrote PatchGroup, not "Patch Group"
}

// ParseCreateActivation parses the request of a CreateActivation and fills in defaults. The
// default ExpirationDate depends on the stamp; see Expires.
func ParseCreateActivation(b []byte) (*CreateActivationV1, error) {
	return parse[CreateActivationV1](b)
}

func (r *CreateActivationV1) check() error {
	if err := checkText("Description", r.Description, maxDescription); err != nil {
		return err
	}
	if err := checkText("IamRole", r.IamRole, maxIamRole); err != nil {
		return err
	}
	if err := checkPattern("DefaultInstanceName", r.DefaultInstanceName, defaultNamePattern(),
		"at most 256 letters, digits, spaces and _.:/=+@-"); err != nil {
		return err
	}

	if r.RegistrationLimit == 0 {
		r.RegistrationLimit = 1
	}
	if r.RegistrationLimit < 1 || r.RegistrationLimit > MaxRegistrations {
		return invalidf(validation, "invalid RegistrationLimit %d: expected 1 to %d", r.RegistrationLimit, MaxRegistrations)
	}
	if r.ExpirationDate < 0 || r.ExpirationDate > maxSecondsOfExpiry {
		return invalidf(validation, "invalid ExpirationDate: expected a time between 1970 and 2200 in Unix seconds")
	}

	if err := checkTags(r.Tags); err != nil {
		return err
	}
	if _, err := decodeKey(r.PublicKey); err != nil {
		return err
	}

	if r.Replaces == "" {
		return nil
	}
	return r.checkReplaces()
}

// checkReplaces validates an activation for the replacement of a host.
func (r *CreateActivationV1) checkReplaces() error {
	if err := checkInstance(r.Replaces); err != nil {
		return err
	}
	if r.RegistrationLimit != 1 {
		return invalidf(validation, "invalid RegistrationLimit %d: must be 1 with Replaces", r.RegistrationLimit)
	}
	if r.DefaultInstanceName != "" || len(r.Tags) > 0 {
		return invalidf(validation, "Replaces cannot be combined with DefaultInstanceName or Tags: "+
			"the new host inherits the name and labels of the one it replaces")
	}
	return nil
}

// Key returns the activation's public key. It is zero unless the request was parsed.
func (r *CreateActivationV1) Key() fleet.PublicKey { return keyOf(r.PublicKey) }

// Expires returns the expiry of an activation created at stamp. It rejects times in the past
// or more than MaxActivationLife ahead.
func (r *CreateActivationV1) Expires(stamp int64) (int64, error) {
	if r.ExpirationDate == 0 {
		return stamp + int64(DefaultActivation), nil
	}

	// SSM clients have millisecond precision. Round once and avoid fused multiply-add, so that
	// every CPU gets the same result.
	expires := int64(math.Round(r.ExpirationDate*1000)) * int64(time.Millisecond)
	if expires <= stamp {
		return 0, invalidf("InvalidParameters", "ExpirationDate %s is in the past", formatTime(expires))
	}
	if expires > stamp+int64(MaxActivationLife) {
		return 0, invalidf("InvalidParameters", "ExpirationDate %s is more than 30 days ahead", formatTime(expires))
	}
	return expires, nil
}

// DeleteActivationV1 is the signed request to revoke an activation. Hosts that used it remain
// enrolled.
type DeleteActivationV1 struct {
	ActivationId string `json:"ActivationId"`
}

// ParseDeleteActivation reads the request of a DeleteActivation.
func ParseDeleteActivation(b []byte) (*DeleteActivationV1, error) {
	return parse[DeleteActivationV1](b)
}

func (r *DeleteActivationV1) check() error {
	if _, err := fleet.ParseActivationID(r.ActivationId); err != nil {
		return invalidf("InvalidActivationId", "%v", err)
	}
	return nil
}

// decodeKey decodes a public key from canonical standard base64.
func decodeKey(s string) (fleet.PublicKey, error) {
	var key fleet.PublicKey
	// Even strict decoding skips line breaks, so also compare with the canonical encoding.
	b, err := base64.StdEncoding.Strict().DecodeString(s)
	if err != nil || len(b) != len(key) || base64.StdEncoding.EncodeToString(b) != s {
		return key, invalidf(validation, "invalid PublicKey: expected 32 bytes in base64")
	}
	copy(key[:], b)
	return key, nil
}

// formatTime formats Unix nanoseconds for an error message.
func formatTime(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
