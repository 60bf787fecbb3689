package cmdenv

import (
	"errors"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/operator/definitions"
)

// maxDefinitionFile bounds a file whose comments and layout are not stored, such as a window's.
const maxDefinitionFile = 256 << 10

// ReadBytes reads all of a file, or of stdin for "-".
func (e *Env) ReadBytes(path string, limit int64) ([]byte, error) {
	if path == "-" {
		return bounded.ReadInput("stdin", e.In, limit)
	}
	return bounded.ReadFile(path, limit)
}

// ReadEncoded reads a text file without decoding it. limit is the maximum decoded size, which
// the caller must check. The file itself may be four times as large, to allow for UTF-16 with
// CRLF line endings.
func (e *Env) ReadEncoded(path string, limit int64) ([]byte, error) {
	b, err := e.ReadBytes(path, 4*limit+8)
	if large, ok := errors.AsType[*bounded.Error](err); ok {
		large.Limit = limit
	}
	return b, err
}

// ReadInput reads a text file, and returns it as UTF-8.
func (e *Env) ReadInput(path string, limit int64) ([]byte, error) {
	b, err := e.ReadBytes(path, limit)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	return savedtext.Decode(b)
}

// ReadDocument reads a file that is stored as it is, and derives a name from its path.
func (e *Env) ReadDocument(path string) (name string, content []byte, err error) {
	b, err := e.ReadEncoded(path, document.MaxContent)
	if err != nil {
		return "", nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	return definitions.DecodeFile(path, b)
}

// ReadDefinition is like ReadDocument, for a file that is converted before it is stored.
func (e *Env) ReadDefinition(path string) (name string, content []byte, err error) {
	b, err := e.ReadBytes(path, maxDefinitionFile)
	if err != nil {
		return "", nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	return definitions.DecodeFile(path, b)
}
