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

// Kind is KindCreateOperator.
func (*CreateOperator) Kind() Kind { return KindCreateOperator }

// Check accepts the form.
func (e *CreateOperator) Check() error { return e.check(false) }

// AppointOperator is CreateOperator by the root key: the way back for who has lost
// the last operator. Its proof is the root key's, under the new operator's name.
type AppointOperator struct{ Authority }

// Kind is KindAppointOperator.
func (*AppointOperator) Kind() Kind { return KindAppointOperator }

// Check accepts the form.
func (e *AppointOperator) Check() error { return e.check(false) }

// PutOperator changes what an operator may and until when, or makes one whose
// rights end by themselves. Its request is a PutOperatorV1.
type PutOperator struct{ Authority }

// Kind is KindPutOperator.
func (*PutOperator) Kind() Kind { return KindPutOperator }

// Check accepts the form.
func (e *PutOperator) Check() error { return e.check(false) }

// DeleteOperator ends an operator's rights. Its request is a
// DeleteOperatorV1.
type DeleteOperator struct{ Authority }

// Kind is KindDeleteOperator.
func (*DeleteOperator) Kind() Kind { return KindDeleteOperator }

// Check accepts the form.
func (e *DeleteOperator) Check() error { return e.check(false) }

// Limits of operators.
const (
	MaxMay       = 100  // operations that a row names
	MaxOperators = 1000 // who may sign, in one fleet
)

// AllOperations is the word in an operator's row that stands for every
// operation, those of later releases included.
const AllOperations = "*"

// The form of an operation's name. Which names there are changes with releases
// and is not for Apply to know.
var operationPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Z][A-Za-z0-9]{2,63}$`) })

// StartSession is the right to open sessions as any user of a host; with a colon and
// a user's name behind it, as that one. Only a PutOperator grants the latter.
const StartSession = "StartSession"

// OfSession reports whether a word of an operator's row is about sessions.
func OfSession(word string) bool {
	return word == StartSession || strings.HasPrefix(word, StartSession+":")
}

// CreateOperatorV1 is the signed request for an operator.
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
	return checkMay(r.May, false)
}

// Key is the operator's key. It is zero unless the request was parsed.
func (r *CreateOperatorV1) Key() fleet.PublicKey { return keyOf(r.PublicKey) }

// checkHolder accepts the name and key of an operator or lease.
func checkHolder(name, publicKey string) error {
	if _, err := fleet.ParseOperatorName(name); err != nil {
		return invalidf(validation, "%v", err)
	}
	key, err := decodeKey(publicKey)
	if err == nil && key.IsZero() {
		return invalidf(validation, "PublicKey is not a valid key")
	}
	return err
}

// keyOf decodes a public key. It is zero if the text is not one.
func keyOf(text string) fleet.PublicKey {
	key, _ := decodeKey(text) //nolint:errcheck // the key is zero on error
	return key
}

// checkMay accepts names of operations and, from the level of PutOperator on, of the
// users that may be taken in sessions.
func checkMay(may []string, users bool) error {
	if len(may) == 0 || len(may) > MaxMay {
		return invalidf(validation, "May lists %d operations: expected 1 to %d", len(may), MaxMay)
	}
	seen := map[string]bool{}
	for _, word := range may {
		user, ofUser := strings.CutPrefix(word, StartSession+":")
		switch {
		case users && ofUser && user != "" && CheckRunAs(user) == nil:
		case word == AllOperations && len(may) > 1:
			return invalidf(validation, "May cannot combine * with other operations: * includes all of them")
		case word != AllOperations && !operationPattern().MatchString(word):
			return invalidf(validation, "May: invalid operation name %.80q", word)
		case seen[word]:
			return invalidf(validation, "May lists %s twice", word)
		}
		seen[word] = true
	}
	return nil
}

// PutOperatorV1 is the signed request for what an operator may.
type PutOperatorV1 struct {
	Name      string   `json:"Name"`
	PublicKey string   `json:"PublicKey,omitempty"` // of an operator who is to be made; absent, there is one
	May       []string `json:"May"`                 // all that he may from now on
	Until     int64    `json:"Until,omitempty"`     // Unix seconds; absent or 0, the permissions do not expire

	// These require RoleLevel.
	Roles   []string `json:"Roles,omitempty"`   // instead of May
	Service bool     `json:"Service,omitempty"` // create a service account, which has no key
}

// Key is the new operator's key. It is zero if the request has none.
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

// DeleteOperatorV1 is the signed request to end an operator's rights.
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
