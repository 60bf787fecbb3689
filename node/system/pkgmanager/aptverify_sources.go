package pkgmanager

// This file rewrites apt's sources files to read from a local mirror, so that apt can verify indexes
// that came from a peer (aptverify.go).

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgtool"
)

var (
	// aptScheme matches the scheme and credentials of a source's URI, such as "tor+https://user@"
	// or "file:/". It captures the separator or the "URIs:" before them.
	aptScheme = lazyregexp.New(`(?m)([\s\]"]|^(?i:URIs):)` +
		`(?:[a-z]+\+)?` + // a transport, such as "tor+"
		`(?:[a-z0-9]+:/{2,}|(?:file|copy):/)` + // the scheme
		`(?:[^\s/]*@)?`) // credentials

	// aptInsecure matches the options that localSources disables, in both formats of sources files.
	aptInsecure = lazyregexp.New(`(?i)\b(?:trusted|allow-insecure|allow-weak|allow-downgrade-to-insecure|by-hash)\s*[=:]`)
)

// localSources points the entries of a sources file into a directory, and disables the
// options that would accept an unsigned index by renaming them:
//
//	before: deb [trusted=yes] https://user@host/debian stable main
//	after:  deb [ignored-trusted=yes] copy:DIR/host/debian stable main
func localSources(text, dir string) string {
	text = aptScheme.ReplaceAllString(text, "${1}copy:"+dir+"/")
	return aptInsecure.ReplaceAllString(text, "ignored-$0")
}

// withoutSkipped returns the entries of a sources file, except those that the view leaves out.
func (s *aptSharer) withoutSkipped(file string) string {
	separator := entrySeparator(file)
	entries := strings.Split(string(pkgtool.ReadSmall(file)), separator)
	kept := slices.DeleteFunc(entries, s.leavesOutEntry)
	return strings.Join(kept, separator)
}

// leavesOutEntry reports whether an entry of a sources file has a URI that the view omits. It tests
// every word, because the position of the URI depends on the file's format.
func (s *aptSharer) leavesOutEntry(entry string) bool {
	entry = commentLine.ReplaceAllString(entry+"\n", "")
	for word := range strings.FieldsSeq(entry) {
		// Spell the URI as apt lists it: without credentials, and with one slash after "file:".
		uri := strings.Replace(exportspec.WithoutUser(word), "file:///", "file:/", 1)
		if s.leavesOut(uri) {
			return true
		}
	}
	return false
}
