package document

import (
	"strings"

	"fleet/node/fleet"
)

// ForNesting converts the parameters of a command that runs d directly into those of a command that
// runs d as a nested document, through AWS-RunDocument. A dry run needs this for a document that is
// not stored yet. The parameters must be the result of Bind.
//
// own has the parameters that d declares, which become the documentParameters of AWS-RunDocument.
// carried has the reserved parameters in which a command embeds data, such as the documents and
// stored values that it refers to. They remain parameters of the command.
func ForNesting(d *Document, parameters map[string][]string) (own, carried map[string][]string, err error) {
	own = map[string][]string{}
	carried = map[string][]string{}
	for name, values := range parameters {
		if IsCarried(name) {
			carried[name] = values
			continue
		}

		// Such a value may refer to the parameter store, as in {{ssm:/app/port}}. A nested
		// document does not expand the references in its values, so that must happen now.
		if d.Parameters[name].Interpolation == WithStored {
			values, err = expandStored(values, CarriedBy(parameters))
			if err != nil {
				return nil, nil, err
			}
		}

		// The audit trail hides the value of a parameter with "password" in its name. Inside
		// documentParameters, the value would lose that protection. So it may consist only of
		// placeholders for secrets, such as {{fleet-secret:/db/password:3}}.
		plainText := secretMark.ReplaceAllString(strings.Join(values, ""), "")
		if strings.Contains(strings.ToLower(name), "password") && plainText != "" {
			return nil, nil, fleet.Errorf(fleet.Invalid, "the value of %s would appear in the audit trail; use a secret for it", name)
		}
		own[name] = values
	}
	return own, carried, nil
}
