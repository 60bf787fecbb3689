package verdict

// The voters know the parameters that a document refers to. Only the host knows those that a run reads
// through its grants, because a template or a script can compute their names. So the host reports them.

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// A Read is the version of a parameter that a host has read.
type Read struct {
	Reference string // NAME or NAME:SELECTOR
	Version   uint32
	Stored    int64 // in microseconds since 1970; a removed parameter's version numbers can be reused
}

// ReadOf returns the Read of a version, which a selector has selected. The selector may be empty.
func ReadOf(v *fleet.DefinitionView, selector string) Read {
	reference := v.Name
	if selector != "" {
		reference += ":" + selector
	}
	return Read{Reference: reference, Version: v.Version, Stored: v.Modified.Nanos() / int64(time.Microsecond)}
}

// Is reports whether v is the version that was read.
func (r Read) Is(v *fleet.DefinitionVersion) bool {
	return v.N == r.Version && v.Stamp/int64(time.Microsecond) == r.Stored
}

// String returns REFERENCE=VERSION@STORED.
func (r Read) String() string { return fmt.Sprintf("%s=%d@%d", r.Reference, r.Version, r.Stored) }

// ParseReads parses results of Read.String that are separated by spaces.
func ParseReads(text string) (reads []Read, _ error) {
	for word := range strings.FieldsSeq(text) {
		reference, rest, _ := strings.Cut(word, "=")
		versionText, storedText, _ := strings.Cut(rest, "@")

		version, versionErr := strconv.ParseUint(versionText, 10, 32)
		stored, storedErr := strconv.ParseInt(storedText, 10, 64)
		if reference == "" || versionErr != nil || storedErr != nil {
			return nil, fmt.Errorf("invalid parameter version %.100q", word)
		}
		reads = append(reads, Read{reference, uint32(version), stored})
	}
	return reads, nil
}
