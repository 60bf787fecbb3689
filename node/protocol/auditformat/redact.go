package auditformat

import (
	"bytes"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/spec/unsealed"
)

// Redact returns a line without its unsealed input, and whether it had any. A redacted line no longer
// matches the hash in the next one.
func Redact(line []byte) (_ []byte, found bool) {
	// Most lines need not be decoded.
	if !bytes.Contains(line, []byte(`"environment":`)) && !bytes.Contains(line, []byte("base64 -d >")) {
		return line, false
	}
	var r fleet.AuditRecord
	if json.Unmarshal(line, &r) != nil || !unsealed.RedactRecord(&r) {
		return line, false
	}
	return EncodeRedacted(&r), true
}

// EncodeRedacted returns the line of a record from which something was removed.
func EncodeRedacted(r *fleet.AuditRecord) []byte {
	// entry.EncodeLine would apply its limits again, and could cut the script.
	var redacted bytes.Buffer
	e := json.NewEncoder(&redacted)
	e.SetEscapeHTML(false)
	if err := e.Encode(r); err != nil {
		panic(err) // unreachable: the record has only strings and numbers
	}
	return bytes.TrimSuffix(redacted.Bytes(), []byte("\n"))
}
