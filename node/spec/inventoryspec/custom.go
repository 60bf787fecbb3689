package inventoryspec

// A custom inventory type is a JSON file on a host, which becomes a table that operators can query.
// Each object in Content is a row, and the keys of those objects (attributes) are the columns:
//
//	{"TypeName": "Custom:Rack", "Content": [{"Room": "B", "Unit": "12"}]}

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
)

// MaxTypeName limits the name of a type, in bytes.
const MaxTypeName = 100

// MaxFile limits the file of a custom type, in bytes.
const MaxFile = 1 << 20

var customName = lazyregexp.New(`^Custom:[A-Za-z0-9][A-Za-z0-9_.-]*$`)

// StoreDocument is the built-in document that stores and removes custom types.
const StoreDocument = "Fleet-CustomInventory"

// Exit codes of StoreDocument, in addition to 1.
const (
	ExitTooLarge     = 2
	ExitTooManyTypes = 3
)

// An Item is the file of a custom type.
type Item struct {
	TypeName string              `json:"TypeName"`
	Captured time.Time           `json:"Captured,omitzero"` // defaults to the time at which the host reads the file
	Content  []map[string]string `json:"Content"`
}

// CheckCustomName returns an error unless name is a valid custom type name.
func CheckCustomName(name string) error {
	if len(name) > MaxTypeName || !customName.MatchString(name) {
		return fleet.Errorf(fleet.Invalid, `invalid type name %.100q: expected "Custom:" and a name of letters, digits, _, . and -`, name)
	}
	return nil
}

// ColumnName returns an attribute's name in queries. A custom attribute must not replace the
// columns that identify a row's host, so it gets a suffix.
func ColumnName(attribute string) string {
	if slices.Contains([]string{"node", "node_id", "labels"}, strings.ToLower(attribute)) {
		return attribute + ":1"
	}
	return attribute
}

// Encode returns the content of an item's file, or an error if it cannot become a table.
func (item Item) Encode() ([]byte, error) {
	b, err := json.Marshal(item)
	if err != nil {
		return nil, err
	}
	if len(b) > MaxFile {
		return nil, fleet.Errorf(fleet.TooLarge, "%s has %d bytes; the limit is %d", item.TypeName, len(b), MaxFile)
	}

	// Read the file back as a host will, to apply the same limits.
	_, c, err := ParseCustom(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", item.TypeName, err)
	}
	for _, name := range c.Attributes {
		isHostColumn := ColumnName(name) != name
		isInternalColumn := strings.HasPrefix(strings.ToLower(name), "row ") // the database has "row id" and "row hash"
		if isHostColumn || isInternalColumn || name != Sanitize(name) {
			return nil, fleet.Errorf(fleet.Invalid, "%s: the attribute name %q is reserved or contains control characters", item.TypeName, name)
		}
	}
	return b, nil
}

// ParseCustom reads the file of a custom type, and returns the type's name and its rows.
func ParseCustom(b []byte) (typ string, c Content, err error) {
	root, err := datafile.Parse(b, datafile.Options{Format: datafile.JSON, MaxSize: MaxFile, Repeats: true})
	if err != nil {
		return "", c, err
	}

	// If Content is missing, customAttributes rejects this placeholder.
	content := &datafile.Node{Position: root.Position, Kind: datafile.String}
	for _, p := range root.Pairs {
		switch strings.ToLower(p.Key) {
		case "typename":
			typ = p.Value.Text
		case "content":
			content = p.Value
		case "captured":
			c.captured, _ = time.Parse(time.RFC3339, p.Value.Text) // ignore an invalid time, as earlier releases did
		}
	}
	if len(typ) > MaxTypeName || !customName.MatchString(typ) {
		return "", c, fmt.Errorf(`TypeName is %.80q: write "Custom:" and a name of letters, digits, _, . and -`, typ)
	}

	// Content is a single row, a list of rows, or null for none.
	rows := []*datafile.Node{content}
	if content.Kind == datafile.List || content.Kind == datafile.Null {
		rows = content.Items
	}
	if len(rows) > MaxRows {
		return "", c, rows[MaxRows].Errorf("%d rows; the limit is %d", len(rows), MaxRows)
	}
	if c.Attributes, err = customAttributes(rows); err != nil {
		return "", c, err
	}

	for _, row := range rows {
		values, err := customValues(row, c.Attributes)
		if err != nil {
			return "", c, err
		}
		c.Rows = append(c.Rows, values)
	}
	return typ, c, c.check()
}

// customValues returns a row's value for each attribute, or "" where it has none. attributes must
// include all keys of the row.
func customValues(row *datafile.Node, attributes []string) ([]string, error) {
	values := make([]string, len(attributes))
	for _, p := range row.Pairs {
		if p.Value.Kind == datafile.List || p.Value.Kind == datafile.Map {
			return nil, p.Errorf("attribute %s must be text, not a list or an object", p.Key)
		}
		column := slices.Index(attributes, p.Key)
		values[column] = p.Value.Text
	}
	return values, nil
}

// customAttributes returns the sorted keys of all rows.
func customAttributes(rows []*datafile.Node) ([]string, error) {
	folded := map[string]string{} // each key by its lowercase form, because SQL column names ignore case
	for _, row := range rows {
		if row.Kind != datafile.Map && row.Kind != datafile.Null {
			return nil, row.Errorf(`Content must be an object such as {"Name": "value"}, or a list of objects`)
		}
		for _, p := range row.Pairs {
			if other, ok := folded[strings.ToLower(p.Key)]; ok && other != p.Key {
				return nil, p.Errorf("the attributes %s and %s differ only in case", min(other, p.Key), max(other, p.Key))
			}
			folded[strings.ToLower(p.Key)] = p.Key
			if len(folded) > MaxAttributes {
				return nil, p.Errorf("more than %d attributes", MaxAttributes)
			}
		}
	}
	return slices.Sorted(maps.Values(folded)), nil
}
