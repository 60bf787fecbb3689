package folder

// This file merges the records of one definition, such as a parameter, when several imported files
// contain it. The record with the higher version wins, and inherits what it lacks from the other.

import (
	"bytes"
	"cmp"
	"fmt"

	"fleet/node/fleet"
)

// imported is a definition of which some parts may still be unknown. AWS exports a parameter's
// value and its metadata (description and pattern) with different commands, so the two can come
// from different files, and from different versions of the parameter.
type imported struct {
	Item
	source          string // the file that it came from
	region          string // REGION:ACCOUNT, if the export has its ARN
	version         string // its version number in SSM, or "" for other formats
	metadataVersion string // the version that the metadata belongs to, or "" if no AWS export had metadata
	hasContent      bool   // Content is set; describe-parameters, for example, omits it
	onlyListed      bool   // no file has the content, so any Content is the folder's
	hasType         bool   // the source states the parameter's type
	secret          bool
	withheld        bool // it seems to contain a credential, and is left out
	fromAWS         bool
}

// AddConverted adds a definition that was converted from claimed files. The caller merges it with the folder's.
func (im *Import) AddConverted(typ, name string, content []byte) {
	im.add("the account", &imported{Item: Item{Type: typ, Name: name, Content: content}, hasContent: true})
}

// add records a definition, and merges it with any record of it from an earlier file.
func (im *Import) add(source string, incoming *imported) {
	if im.items == nil {
		im.items = map[string]*imported{}
	}
	incoming.source = source
	key := incoming.Key()
	if im.items[key] == nil {
		im.items[key] = incoming
		return
	}

	// The higher version wins, whichever file came first.
	older, latest := im.items[key], incoming
	if newer(older.version, latest.version) {
		older, latest = latest, older
	}

	im.reportConflict(older, latest)
	latest.inherit(older)
	latest.secret = latest.secret || older.secret
	im.items[key] = latest
}

// reportConflict reports two records of a definition whose values differ, unless they are simply
// two versions of it in SSM.
func (im *Import) reportConflict(older, latest *imported) {
	if !older.hasContent || !latest.hasContent || bytes.Equal(older.Content, latest.Content) {
		return
	}

	fromTwoRegions := older.region != "" && latest.region != "" && older.region != latest.region
	switch {
	case latest.version == older.version: // neither takes precedence
		im.Failed = append(im.Failed, fmt.Errorf("%s: %s has a different value in %s", latest.source, latest.Name, older.source))
	case older.version == "": // an export with versions takes precedence over a file without them
		im.skip("remove it from one of the files", "%s: the value of %s, because %s has a different one",
			older.source, latest.Name, latest.source)
	case fromTwoRegions:
		im.warn("a fleet has no regions: rename one of the two, or import each region into its own fleet",
			"%s differs between %s and %s; the value from %s is used, because its version is higher",
			latest.Name, older.region, latest.region, latest.source)
	}
}

// inherit fills in the fields that n lacks from an older record of the same definition.
func (n *imported) inherit(older *imported) {
	if !n.hasContent && older.hasContent {
		n.Content = older.Content
		n.hasContent = true
		n.version = older.version
		n.source = older.source
		n.region = older.region
	}
	if !n.hasType {
		n.set(AttributeType, older.Attributes[AttributeType])
	}
	n.hasType = n.hasType || older.hasType
	n.fromAWS = n.fromAWS || older.fromAWS
	n.mergeMetadata(older)
}

// keepPause keeps a window or association from AWS paused, if its file in the folder is.
func (n *imported) keepPause(old *Item) {
	if !n.fromAWS {
		return
	}

	switch n.Type {
	case fleet.WindowType:
		before, beforeErr := ParseWindowFile(old.Content)
		after, afterErr := ParseWindowFile(n.Content)
		if beforeErr == nil && afterErr == nil && before.Paused {
			after.Paused = true
			n.Content = after.Format()
		}
	case fleet.AssociationType:
		before, beforeErr := ParseAssociationFile(old.Content)
		after, afterErr := ParseAssociationFile(n.Content)
		if beforeErr == nil && afterErr == nil && before.Paused {
			after.Paused = true
			n.Content = after.Format()
		}
	}
}

// mergeMetadata combines the description and pattern of n with those of another record.
func (n *imported) mergeMetadata(other *imported) {
	// If both records have metadata, that of the higher version wins as a whole. For example, if
	// version 3 has a pattern and version 4 has none, the pattern was removed and must not return.
	if n.metadataVersion != "" && other.metadataVersion != "" {
		if newer(n.metadataVersion, other.metadataVersion) {
			return
		}
		if newer(other.metadataVersion, n.metadataVersion) {
			delete(n.Attributes, AttributeDescription)
			delete(n.Attributes, AttributePattern)
		}
	}

	for _, key := range []string{AttributeDescription, AttributePattern} {
		if n.Attributes[key] == "" {
			n.set(key, other.Attributes[key])
		}
	}
	n.metadataVersion = cmp.Or(other.metadataVersion, n.metadataVersion)
}

// newer reports whether the decimal version number a is greater than b.
func newer(a, b string) bool {
	if len(a) != len(b) {
		return len(a) > len(b)
	}
	return a > b
}
