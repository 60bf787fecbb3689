package cli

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

// readBytes reads all of a file, or of stdin for "-".
func (e *env) readBytes(path string, limit int64) ([]byte, error) {
	if path == "-" {
		return bounded.ReadInput("stdin", e.in, limit)
	}
	return bounded.ReadFile(path, limit)
}

// readEncoded reads a file whose limit applies after decoding, which the caller checks.
// In UTF-16 with Windows line endings, it can be four times as large.
func (e *env) readEncoded(path string, limit int64) ([]byte, error) {
	b, err := e.readBytes(path, 4*limit+8)
	if large, ok := errors.AsType[*bounded.Error](err); ok {
		large.Limit = limit
	}
	return b, err
}

// readInput reads a text file, and returns it as UTF-8.
func (e *env) readInput(path string, limit int64) ([]byte, error) {
	b, err := e.readBytes(path, limit)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	return savedtext.Decode(b)
}

// readDocument reads a file that is stored as it is, and derives a name from its path.
func (e *env) readDocument(path string) (name string, content []byte, err error) {
	b, err := e.readEncoded(path, document.MaxContent)
	if err != nil {
		return "", nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	return definitions.DecodeFile(path, b)
}

// readDefinition is readDocument for a file that is converted before it is stored.
func (e *env) readDefinition(path string) (name string, content []byte, err error) {
	b, err := e.readBytes(path, maxDefinitionFile)
	if err != nil {
		return "", nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	return definitions.DecodeFile(path, b)
}
