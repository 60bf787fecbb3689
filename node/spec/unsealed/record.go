package unsealed

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// RedactRecord is Redact for a record of the audit trail, which it changes in place.
func RedactRecord(r *fleet.AuditRecord) (found bool) {
	parameters, found := Redact(r.Detail["Document"], map[string][]string{
		scriptParameter:      {r.Parameters[scriptParameter]},
		environmentParameter: splitVariables(r.Parameters[environmentParameter]),
		fleet.ValuesMarker:   strings.Split(r.Parameters[fleet.ValuesMarker], "\n"),
	})
	if !found {
		return false
	}

	for name, items := range parameters {
		if text := strings.Join(items, "\n"); text != "" {
			r.Parameters[name] = text
		}
	}
	return true
}

// variableStart matches the first line of a variable. It requires a value, because the last line of a
// key in base64 would otherwise pass for a name, and be shown.
var variableStart = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*=[^=\s…]`)

// splitVariables restores a list of variables from an audit record. There, line feeds separate them,
// and also occur in their values.
func splitVariables(text string) (variables []string) {
	if text == "" {
		return nil
	}

	start, end := 0, 0
	for line := range strings.Lines(text) {
		if end > 0 && variableStart.MatchString(line) {
			variables = append(variables, text[start:end-1])
			start = end
		}
		end += len(line)
	}
	return append(variables, text[start:])
}
