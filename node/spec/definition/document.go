package definition

import (
	"regexp"
	"sync"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// SessionDocument is the definition type of SSM's Session documents. It is separate from Command
// documents, and fleet-wide, because its commands run in other operators' sessions.
const SessionDocument = "SessionDocument"

// documentName matches the document names that SSM allows.
var documentName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9_.-]{3,128}$`) })

func checkDocument(name string, content []byte, _ map[string]string) error {
	if err := CheckDocumentName(name); err != nil {
		return err
	}
	_, err := document.Parse(content)
	return err
}

// CheckDocumentName validates the name of a custom document. The prefixes AWS-, Amazon- and
// Fleet-, in any letter case, are reserved for built-in documents.
func CheckDocumentName(name string) error { return checkName("document", name) }

func checkName(kind, name string) error {
	if !documentName().MatchString(name) {
		return fleet.CodeErrorf(fleet.Invalid, "ValidationException", "invalid %s name %.140q: expected 3 to 128 letters, digits and _.-", kind, name)
	}
	if BuiltIn(name) {
		return fleet.CodeErrorf(fleet.Invalid, "ValidationException",
			"%s: names that begin with AWS-, Amazon- or Fleet- are reserved for built-in %ss", name, kind).
			WithHint("choose another name with --name NAME")
	}
	return nil
}

var builtIn = lazyregexp.New(`^(?i:aws-|fleet-|amazon-)`)

// BuiltIn reports whether name has a prefix that is reserved for built-in documents.
func BuiltIn(name string) bool { return builtIn.MatchString(name) }
