package entry

import (
	"regexp"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
)

// CreateOperator lets a person or program sign requests. Its request is a
// CreateOperatorV1.
type CreateOperator struct{ Authority }

// Kind returns KindCreateOperator.
func (*CreateOperator) Kind() Kind { return KindCreateOperator }

// Check validates the fields.
func (o *CreateOperator) Check() error { return o.check(withoutID) }

// AppointOperator is like CreateOperator, but is signed by the root key under the new
// operator's name. It restores access when all operator keys are lost.
type AppointOperator struct{ Authority }

// Kind returns KindAppointOperator.
func (*AppointOperator) Kind() Kind { return KindAppointOperator }

// Check validates the fields.
func (o *AppointOperator) Check() error { return o.check(withoutID) }

// PutOperator changes an operator's permissions and expiry, or creates an operator that
// CreateOperator cannot express. Its request is a PutOperatorV1.
type PutOperator struct{ Authority }

// Kind returns KindPutOperator.
func (*PutOperator) Kind() Kind { return KindPutOperator }

// Check validates the fields.
func (o *PutOperator) Check() error { return o.check(withoutID) }

// DeleteOperator revokes an operator. Its request is a DeleteOperatorV1.
type DeleteOperator struct{ Authority }

// Kind returns KindDeleteOperator.
func (*DeleteOperator) Kind() Kind { return KindDeleteOperator }

// Check validates the fields.
func (o *DeleteOperator) Check() error { return o.check(withoutID) }

// Limits of operators.
const (
	MaxMay       = 100  // operations per operator
	MaxOperators = 1000 // per fleet
)

// AllOperations is the wildcard permission. It also covers operations added by later releases.
const AllOperations = "*"

// operationPattern matches the syntax of an operation name. The set of operations varies by
// release, so Apply must not depend on it.
var operationPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Z][A-Za-z0-9]{2,63}$`) })

// StartSession is the permission to open sessions as any user. "StartSession:USER" limits it
// to one user, and can be granted only by PutOperator.
const StartSession = "StartSession"

// IsSessionPermission reports whether permission is StartSession or StartSession:USER.
func IsSessionPermission(permission string) bool {
	return permission == StartSession || strings.HasPrefix(permission, StartSession+":")
}

// CreateOperatorV1 is the signed request to create an operator.
type CreateOperatorV1 struct {
	Name      string   `json:"Name"`
	PublicKey string   `json:"PublicKey"` // Ed25519, standard base64
	May       []string `json:"May"`       // names of operations, or "*" alone
}

// ParseCreateOperator reads the request of a CreateOperator.
func ParseCreateOperator(b []byte) (*CreateOperatorV1, error) { return parse[CreateOperatorV1](b) }

func (r *CreateOperatorV1) check() error {
	if err := checkHolder(r.Name, r.PublicKey); err != nil {
		return err
	}
	return checkMay(r.May, withoutSessionUsers)
}

// Key returns the operator's key. It is zero unless the request was parsed.
func (r *CreateOperatorV1) Key() fleet.PublicKey { return keyOf(r.PublicKey) }

// checkHolder validates the name and key of an operator or lease.
func checkHolder(name, publicKey string) error {
	if _, err := fleet.ParseOperatorName(name); err != nil {
		return invalidf(validation, "%v", err)
	}
	key, err := decodeKey(publicKey)
	if err != nil {
		return err
	}
	if key.IsZero() {
		return invalidf(validation, "PublicKey is not a valid key")
	}
	return nil
}

// keyOf decodes a public key. It returns zero if text is invalid.
func keyOf(text string) fleet.PublicKey {
	key, _ := decodeKey(text) //nolint:errcheck // the key is zero on error
	return key
}

// Arguments of checkMay. Only PutOperator and later entry kinds accept StartSession:USER.
const (
	withSessionUsers    = true
	withoutSessionUsers = false
)

// checkMay validates a list of operation names.
func checkMay(may []string, allowSessionUsers bool) error {
	if len(may) == 0 || len(may) > MaxMay {
		return invalidf(validation, "May lists %d operations: expected 1 to %d", len(may), MaxMay)
	}

	seen := map[string]bool{}
	for _, permission := range may {
		if allowSessionUsers && namesSessionUser(permission) {
			continue
		}

		switch {
		case permission == AllOperations && len(may) > 1:
			return invalidf(validation, "May cannot combine * with other operations: * includes all of them")
		case permission != AllOperations && !operationPattern().MatchString(permission):
			return invalidf(validation, "May: invalid operation name %.80q", permission)
		case seen[permission]:
			return invalidf(validation, "May lists %s twice", permission)
		}
		seen[permission] = true
	}
	return nil
}

// namesSessionUser reports whether permission is StartSession:USER with a valid user name.
func namesSessionUser(permission string) bool {
	user, found := strings.CutPrefix(permission, StartSession+":")
	return found && user != "" && CheckRunAs(user) == nil
}

// PutOperatorV1 is the signed request to set an operator's permissions.
type PutOperatorV1 struct {
	Name      string   `json:"Name"`
	PublicKey string   `json:"PublicKey,omitempty"` // set to create an operator; omit to update one
	May       []string `json:"May"`                 // replaces all previous permissions
	Until     int64    `json:"Until,omitempty"`     // Unix seconds; 0 means no expiry

	// These require Level5.
	Roles   []string `json:"Roles,omitempty"`   // instead of May
	Service bool     `json:"Service,omitempty"` // create a service account, which has no key
}

// Key returns the new operator's key. It is zero if the request has none.
func (r *PutOperatorV1) Key() fleet.PublicKey { return keyOf(r.PublicKey) }

// ParsePutOperator reads the request of a PutOperator.
func ParsePutOperator(b []byte) (*PutOperatorV1, error) { return parse[PutOperatorV1](b) }

func (r *PutOperatorV1) check() error {
	if r.Until < 0 || r.Until > MaxStamp/int64(time.Second) {
		return invalidf(validation, "invalid Until: expected a time between 1970 and 2200 in Unix seconds")
	}
	if _, err := fleet.ParseOperatorName(r.Name); err != nil {
		return invalidf(validation, "%v", err)
	}

	if r.PublicKey != "" {
		if r.Service {
			return invalidf(validation, "a service account cannot have a PublicKey")
		}
		if err := checkHolder(r.Name, r.PublicKey); err != nil {
			return err
		}
	}
	return checkPermissions(r.May, r.Roles)
}

// DeleteOperatorV1 is the signed request to revoke an operator.
type DeleteOperatorV1 struct {
	Name string `json:"Name"`
}

// ParseDeleteOperator reads the request of a DeleteOperator.
func ParseDeleteOperator(b []byte) (*DeleteOperatorV1, error) { return parse[DeleteOperatorV1](b) }

func (r *DeleteOperatorV1) check() error {
	if _, err := fleet.ParseOperatorName(r.Name); err != nil {
		return invalidf(validation, "%v", err)
	}
	return nil
}
