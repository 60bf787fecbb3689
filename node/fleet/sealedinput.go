package fleet

// This file has the stored form of a command's sealed input. Package secrets encrypts and decrypts it.

import (
	"encoding/base64"
	"fmt"
	"strings"
)

// InputParameter is the reserved parameter that has a command's SealedInput.
const InputParameter = "FleetSealedInput"

// ScriptDocument is the built-in document that runs a script. No other takes sealed input.
const ScriptDocument = "Fleet-RunShellScript"

// StdinName is the InputItem.Name of standard input. No variable can have it.
const StdinName = "-"

// inputVersion starts the first value of InputParameter.
const inputVersion = "v1"

// InputOverhead is the number of bytes that encryption adds to an item.
const InputOverhead = 28

// SealedInput is the standard input and the secret variables of a command, encrypted with a random key.
//
// The parameter's first value is "v1 FOR KEY", and each further one is "NAME CIPHERTEXT". FOR is
// hexadecimal, and KEY and CIPHERTEXT are base64.
type SealedInput struct {
	For   Digest // identifies the command and its signer. Only the copy within Key is authentic.
	Key   []byte // the key of the items, encrypted to the fleet's secret key
	Items []InputItem
}

// An InputItem is standard input or one variable.
type InputItem struct {
	Name       string
	Ciphertext []byte
}

// Values returns the values of InputParameter.
func (in *SealedInput) Values() []string {
	values := []string{inputVersion + " " + in.For.String() + " " + base64.StdEncoding.EncodeToString(in.Key)}
	for _, item := range in.Items {
		values = append(values, item.Name+" "+base64.StdEncoding.EncodeToString(item.Ciphertext))
	}
	return values
}

// ParseSealedInput is the inverse of Values. Apply depends on it, so what it accepts must not change.
func ParseSealedInput(values []string) (*SealedInput, error) {
	if len(values) < 2 {
		return nil, Errorf(Invalid, "the sealed input is empty")
	}
	header := strings.Split(values[0], " ")
	if header[0] != inputVersion || len(header) != 3 {
		return nil, Errorf(Invalid, "the sealed input has a format that this release does not support")
	}

	binding, bindingErr := ParseDigest(header[1])
	key, keyErr := base64.StdEncoding.DecodeString(header[2])
	if bindingErr != nil || keyErr != nil {
		return nil, Errorf(Invalid, "the key of the sealed input is damaged")
	}

	in := &SealedInput{For: binding, Key: key}
	for _, value := range values[1:] {
		name, encoded, _ := strings.Cut(value, " ")
		ciphertext, err := base64.StdEncoding.DecodeString(encoded)
		if err != nil || name == "" || len(ciphertext) < InputOverhead {
			return nil, Errorf(Invalid, "the sealed input %.64q is damaged", name)
		}
		in.Items = append(in.Items, InputItem{Name: name, Ciphertext: ciphertext})
	}
	return in, nil
}

// DescribeInput returns the names and sizes in the values of InputParameter, as in
// "stdin (1704 bytes), DB_PASSWORD (12 bytes)". The audit trail stores this text.
func DescribeInput(values []string) string {
	if len(values) == 0 {
		return ""
	}
	in, err := ParseSealedInput(values)
	if err != nil {
		return "(damaged)"
	}

	var items []string
	for _, item := range in.Items {
		name := item.Name
		if name == StdinName {
			name = "stdin"
		}
		items = append(items, fmt.Sprintf("%s (%d bytes)", name, len(item.Ciphertext)-InputOverhead))
	}
	return strings.Join(items, ", ")
}
