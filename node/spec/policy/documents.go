package policy

// A document is a script with parameters, which a command runs on hosts. A role can limit its holders
// to certain documents. Its DocumentRule lists the digests of the allowed versions, so that editing
// a document cannot widen the role, and the parameters that may be passed.
//
// The check functions return "" if a rule allows a request. Otherwise they return a phrase that
// follows the role's name in a denial, such as "does not allow the parameter unit of Restart".

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// A document can refer to other documents and to stored parameters. The sender copies those into the
// command, which "carries" them in these parameters (see node/document). Each value is a name, a
// line feed and the content.
const (
	CarriedDocuments  = "FleetDocuments"
	CarriedParameters = "FleetParameters"
	CarriedTypes      = "FleetStoredTypes"
)

// PackageCheckParameter marks a command that only checks a software package. fleet adds it, but
// isAddedByFleet must not list it: voters of release 0.4.0 do not, and all voters must reach the same
// decision. From feature level 7, it is instead removed from a Request before the check.
const PackageCheckParameter = fleet.PackageCheckMarker

// SecretMark starts the text that a host replaces with a secret.
const SecretMark = "{{fleet-secret:"

// isAddedByFleet reports whether fleet itself adds a parameter to commands, so that rules need not list it.
func isAddedByFleet(parameter string) bool {
	switch parameter {
	case CarriedDocuments, CarriedParameters, CarriedTypes, fleet.ValuesMarker, fleet.CheckMarker, "FleetAssociation":
		return true
	}
	return false
}

// mentionsSecret reports whether a value contains SecretMark, with or without its braces.
func mentionsSecret(value string) bool {
	return strings.Contains(value, strings.TrimPrefix(SecretMark, "{{"))
}

// IsSession reports whether a command runs the built-in session document with only the
// parameters allowed for a session.
func IsSession(document, sha256 string, parameters map[string][]string) bool {
	if document != sessionDocument.Name {
		return false
	}

	// A session may list tunnels, but the session document does not declare that parameter, so
	// checkDocument would reject it.
	if len(parameters[TunnelsParameter]) > 0 {
		parameters = maps.Clone(parameters)
		delete(parameters, TunnelsParameter)
	}

	const noRole = "" // the role appears only in the text of a problem
	problem := checkDocument(&sessionDocument, &Request{SHA256: sha256, Parameters: parameters}, noRole)
	return problem == violation{}
}

// includes reports whether a rule lets its document run another one, in any version.
func includes(d *fleet.DocumentRule, document string) bool {
	// A reference is NAME or NAME:VERSION, optionally after "arn:...:document/".
	for reference := range d.Includes {
		if _, after, isARN := strings.Cut(reference, ":document/"); isARN {
			reference = after
		}
		if name, _ := fleet.CutSelector(reference); name == document {
			return true
		}
	}
	return false
}

// checkDocument returns why a rule for the request's document does not allow the request.
// The caller must compare carried parameter values with the stored ones.
func checkDocument(d *fleet.DocumentRule, r *Request, role string) violation {
	if r.limitsApplyTo(r.SHA256) && !slices.Contains(d.SHA256, r.SHA256) {
		return explainWrongVersion(d, r, role)
	}

	// The sender supplies the content of nested documents, so each must have its pinned digest.
	for _, carried := range r.Parameters[CarriedDocuments] {
		name, content, _ := strings.Cut(carried, "\n")
		if d.Includes[name] != fleet.Sum([]byte(content)).String() {
			return violation{text: fmt.Sprintf(
				"does not allow %s to run this version of document %.140q; an administrator can allow it with: fleet role put %s --refresh",
				d.Name, name, role)}
		}
	}

	// A partial request only asks whether some use of the document is allowed, so it need not pass
	// the parameters that the rule requires.
	if r.Partial && len(r.Parameters) == 0 {
		return violation{}
	}

	// The host would replace the mark with a secret, which the document could then print.
	for _, name := range slices.Sorted(maps.Keys(r.Parameters)) {
		if !isAddedByFleet(name) && slices.ContainsFunc(r.Parameters[name], mentionsSecret) {
			return parameterViolation(d, name, "does not allow a secret in the %s")
		}
	}
	return checkParameters(d, r.Parameters)
}

// explainWrongVersion returns the problem with a request for a version that the rule does not list.
func explainWrongVersion(d *fleet.DocumentRule, r *Request, role string) violation {
	// The built-in patch document has several versions. Clients pick a newer one only when a parameter
	// needs it, so a forbidden parameter is the real cause, and is reported instead of the version.
	newerPatchDocument := d.Name == patchDocument.Name && !slices.Contains(patchDocument.SHA256, r.SHA256)
	if newerPatchDocument {
		if problem := checkParameters(d, r.Parameters); problem.text != "" {
			return problem
		}
	}
	return violation{text: fmt.Sprintf(
		"allows a different version of %s; an administrator can allow this one with: fleet role put %s --refresh", d.Name, role)}
}

// checkParameters compares the parameters of a request, or of another rule, with a rule.
// Values are not quoted, because they may be confidential.
func checkParameters(d *fleet.DocumentRule, parameters map[string][]string) violation {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if _, listed := d.Parameters[name]; !listed && !isAddedByFleet(name) {
			return parameterViolation(d, name, "does not allow the %s")
		}
	}

	// A restricted parameter is required, because its default may not be an allowed value.
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		allowed := d.Parameters[name]
		if !withinValues(parameters[name], allowed) {
			return parameterViolation(d, name, "requires the %s to be %s", strings.Join(allowed, " or "))
		}
	}
	return violation{}
}

// A violation is why a document rule does not allow a request. The zero value means that it does.
type violation struct {
	text      string
	parameter string // the parameter that it is about, if any
}

// parameterViolation returns a violation whose text names the parameter in place of the first %s.
func parameterViolation(d *fleet.DocumentRule, name, format string, args ...any) violation {
	args = slices.Insert(args, 0, any("parameter "+name+" of "+d.Name))
	return violation{text: fmt.Sprintf(format, args...), parameter: name}
}

// deniedParameter is wrapped in a denial that is about a parameter. It adds nothing to the message.
type deniedParameter string

func (deniedParameter) Error() string { return "" }

// DeniesParameter reports whether a denial from Check is about a parameter of the document.
func DeniesParameter(err error, name string) bool { return errors.Is(err, deniedParameter(name)) }
