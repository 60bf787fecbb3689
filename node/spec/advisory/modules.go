package advisory

// An advisory for a module stream should list all packages of the new module build. Some of
// AlmaLinux's and Rocky Linux's list only helpers, such as nodejs-nodemon, and omit the package that
// has the CVE. A host with that package would then seem unaffected.
//
// Load therefore adds entries for the omitted packages. Their fixed version is not known, but updates
// are cumulative: the stream's next complete advisory has the fix, and any lower version is unknown.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
)

// moduleStream matches a stream such as nodejs:20 or 389-ds:1.4, but not a time such as 10:30.
var moduleStream = lazyregexp.New(`\b(?:[0-9]+-?)?[a-zA-Z][\w.+-]*:\w[\w.]*`)

// streamsIn returns the module streams that a summary names.
func streamsIn(summary string) []string {
	const maxStreams = 8
	return moduleStream.FindAllString(summary, maxStreams)
}

// mainPackage returns the package that a stream exists for. A collection such as container-tools
// has none; the result then matches no installed package.
func mainPackage(stream string) string {
	module, _, _ := strings.Cut(stream, ":")
	switch module {
	case "389-ds":
		return "389-ds-base"
	case "python27":
		return "python2"
	case "go-toolset":
		return "golang"
	case "rust-toolset":
		return "rust"
	}
	return module
}

// omission describes an entry that was added for packages that a record omits.
type omission struct {
	stream  string
	nextFix string // the version in the stream's next complete advisory, or ""
}

// completeModules adds entries to the records that omit the main package of a stream.
func completeModules(records []*Record) {
	byStream := map[string][]*Record{}
	for _, r := range records {
		for _, stream := range r.Streams {
			byStream[stream] = append(byStream[stream], r)
		}
	}
	for stream, updates := range byStream {
		completeStream(stream, updates)
	}
}

// completeStream is completeModules for the records of one stream.
func completeStream(stream string, updates []*Record) {
	main := mainPackage(stream)

	// Packages that are built with the main one, such as php-fpm, share its version and so its entry.
	family := []string{main}
	for _, r := range updates {
		if a := r.fixFor(main); a != nil {
			family = textlist.Union(family, a.Names)
		}
	}

	slices.SortFunc(updates, func(a, b *Record) int {
		return cmp.Or(cmp.Compare(a.Published, b.Published), strings.Compare(a.ID, b.ID))
	})
	nextFix := ""
	for _, r := range slices.Backward(updates) {
		if a := r.fixFor(main); a != nil {
			nextFix = a.Fixed
			continue
		}

		// Any member of the family reveals the fixed version of the others.
		if a := r.fixFor(family...); a != nil {
			a.Names = textlist.Union(a.Names, family)
			nextFix = a.Fixed
			continue
		}

		r.Affected = append(r.Affected, Affected{
			Names:   family,
			Span:    Span{Unreadable: true},
			omitted: &omission{stream: stream, nextFix: nextFix},
		})
	}
}

// fixFor returns the first entry that has a fixed version for any of some packages, or nil.
func (r *Record) fixFor(names ...string) *Affected {
	for i := range r.Affected {
		a := &r.Affected[i]
		listed := slices.ContainsFunc(names, func(name string) bool { return slices.Contains(a.Names, name) })
		if listed && a.Fixed != "" {
			return a
		}
	}
	return nil
}
