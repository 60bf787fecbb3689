package folder

import (
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

var runbookSchema = lazyregexp.New(`schemaVersion["']?\s*:\s*["']?0\.3\b`)

// DocumentType returns the definition type of an SSM document's text: fleet.RunbookType for
// schema 0.3, even if the text has a syntax error, and otherwise Document.
func DocumentType(text []byte) string {
	tree, err := parseTree(text)
	if err == nil && field(tree, "schemaVersion") == "0.3" {
		return fleet.RunbookType
	}
	if err != nil && runbookSchema.Match(text) {
		return fleet.RunbookType
	}
	return Document
}
