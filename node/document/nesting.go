package document

import (
	"strings"

	"fleet/node/fleet"
)

// ForNesting splits the bound parameters of a document, so that a step can run it instead. own are
// for the step's documentParameters, and carried stay with the command.
func ForNesting(d *Document, parameters map[string][]string) (own, carried map[string][]string, err error) {
	own = map[string][]string{}
	carried = map[string][]string{}
	for name, values := range parameters {
		if IsCarried(name) {
			carried[name] = values
			continue
		}

		// A nested document does not expand the references in its values.
		if d.Parameters[name].Interpolation == WithStored {
			values, err = expandStored(values, CarriedBy(parameters))
			if err != nil {
				return nil, nil, err
			}
		}

		// The audit trail hides such a value by its parameter's name, which it would no longer see.
		plainText := secretMark.ReplaceAllString(strings.Join(values, ""), "")
		if strings.Contains(strings.ToLower(name), "password") && plainText != "" {
			return nil, nil, fleet.Errorf(fleet.Invalid, "the value of %s would appear in the audit trail; use a secret for it", name)
		}
		own[name] = values
	}
	return own, carried, nil
}
