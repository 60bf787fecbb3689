// Package exportspec defines the input and result of a package export for a bundle or snapshot.
//
// Each host prints a Description of its sources and packages. A client merges those into a
// Request, and node/system/pkgexport downloads what it needs. A host may be compromised, so both
// formats are validated when they are read.
package exportspec

import (
	"encoding/json"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// ExportOptions change what an export downloads.
type ExportOptions struct {
	Add     []string          `json:"Add,omitempty"`     // packages to install, as NAME or NAME=VERSION
	Skip    []string          `json:"Skip,omitempty"`    // see snapshot.Skips
	Mirrors map[string]string `json:"Mirrors,omitempty"` // where to download instead, by the start of a URL

	// An export fails with an UnfamiliarError for a repository that this machine does not have, unless
	// its URL is below one in Allow, or AllowAll is set.
	Allow    []string `json:"Allow,omitempty"`
	AllowAll bool     `json:"AllowAll,omitempty"`
}

// SnapshotOrder is the stored file that fleet:createSnapshot reads.
type SnapshotOrder struct {
	ExportOptions
	Request json.RawMessage `json:"Request"`

	// KnownOnly is always true. Without it, a peer of release 0.6.0 reads unfamiliar repositories.
	KnownOnly bool `json:"KnownOnly,omitempty"`
}

// SnapshotCreated is what fleet:createSnapshot prints.
type SnapshotCreated struct {
	Manifest string   `json:"Manifest"`
	Size     int64    `json:"Size"`
	Notes    []string `json:"Notes,omitempty"`

	// Incomplete is set if some hosts cannot get all of their updates. Notes has the reasons.
	Incomplete bool `json:"Incomplete,omitempty"`

	// OriginsChecked is always true. Without it, a client of release 0.6.0 takes the peer for an old one.
	OriginsChecked bool `json:"OriginsChecked,omitempty"`

	// Unfamiliar is set instead of Manifest if those repositories stopped the export.
	Unfamiliar []string `json:"Unfamiliar,omitempty"`
}

// UnfamiliarError lists the repositories that kept an export from starting.
type UnfamiliarError struct{ URLs []string }

func (e *UnfamiliarError) Error() string {
	return "hosts name repositories that the downloading machine does not have: " + strings.Join(e.URLs, " ")
}

// NewUnfamiliarError returns an error that wraps an UnfamiliarError.
func NewUnfamiliarError(urls []string) error {
	var hidden, flags []string
	for _, url := range urls {
		url = WithoutCredentials(url)
		hidden = append(hidden, url)
		flags = append(flags, "--allow '"+strings.ReplaceAll(BeforeToken(url), "'", `'\''`)+"'")
	}
	return fleet.Errorf(fleet.Conflict, "%w", &UnfamiliarError{URLs: hidden}).
		WithHint("leave a repository out with --skip URL, or if you trust them all, add: %s", strings.Join(slices.Compact(flags), " "))
}

// Prefixes of the names in a snapshot's manifest.
const (
	IndexPrefix   = "index/"   // followed by fileset.IndexKey of the index's name
	PackagePrefix = "package/" // followed by "name.arch version"
)
