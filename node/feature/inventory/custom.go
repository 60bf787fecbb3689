package inventory

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
)

const (
	customPrefix = "Custom:"
	maxCustom    = 20 // custom types per host, as in AWS
	maxTypeName  = 100
)

var customName = lazyregexp.New(`^Custom:[A-Za-z0-9][A-Za-z0-9_.-]*$`)

// found is the result of one collector.
type found struct {
	typ     string
	content Content
	err     error
}

// custom reads the JSON files in the inventory directory, which have the AWS format:
//
//	{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Room": "B12", "Unit": "7"}}
//
// Content may be a list of such rows. An unreadable file is reported as a failed type named
// after the file, so that users see the error.
func (h host) custom(folder string) []found {
	entries, err := os.ReadDir(folder)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return []found{{typ: customPrefix + "all", err: err}}
	}

	var all []found
	types := map[string]bool{}
	for _, e := range entries {
		if e.IsDir() || !strings.EqualFold(filepath.Ext(e.Name()), ".json") {
			continue
		}
		if len(all) == maxCustom {
			all[0].err = fmt.Errorf("%s has more than %d files", folder, maxCustom)
			break
		}

		name := filepath.Join(folder, e.Name())
		typ, content, err := readCustom(name)
		if err == nil && types[strings.ToLower(typ)] {
			err = fmt.Errorf("another file already defines type %s", typ)
		}
		if err != nil {
			content = Content{}
			err = fmt.Errorf("%s: %w", name, err)
			typ = customPrefix + strings.TrimSuffix(e.Name(), filepath.Ext(e.Name()))
			for n := 2; types[strings.ToLower(typ)] || len(typ) > maxTypeName || !customName.MatchString(typ); n++ {
				typ = fmt.Sprintf("%sfile-%d", customPrefix, n)
			}
		}

		types[strings.ToLower(typ)] = true
		all = append(all, found{typ, content, err})
	}
	return all
}

// folderStamp returns a string that changes whenever a file in the inventory directory does.
func folderStamp(folder string) string {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return "" // custom reports any error other than a missing directory
	}
	var stamp strings.Builder
	for _, e := range entries[:min(len(entries), 2*maxCustom)] {
		if info, err := e.Info(); err == nil {
			fmt.Fprintf(&stamp, "%s %d %d\n", e.Name(), info.Size(), info.ModTime().UnixNano())
		}
	}
	return stamp.String()
}

func readCustom(name string) (string, Content, error) {
	b, err := host{}.read(name)
	if err != nil {
		return "", Content{}, err
	}
	return parseCustom(b)
}

func parseCustom(b []byte) (typ string, c Content, err error) {
	root, err := datafile.Parse(b, datafile.Options{Format: datafile.JSON, MaxSize: maxFile, Repeats: true})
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
	if len(typ) > maxTypeName || !customName.MatchString(typ) {
		return "", c, fmt.Errorf(`TypeName is %.80q: write "Custom:" and a name of letters, digits, _, . and -`, typ)
	}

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
		values := make([]string, len(c.Attributes))
		for _, p := range row.Pairs {
			if p.Value.Kind == datafile.List || p.Value.Kind == datafile.Map {
				return "", c, p.Errorf("attribute %s must be text, not a list or an object", p.Key)
			}
			values[slices.Index(c.Attributes, p.Key)] = p.Value.Text
		}
		c.Rows = append(c.Rows, values)
	}
	return typ, c, c.check()
}

// customAttributes returns the sorted keys of all rows.
func customAttributes(rows []*datafile.Node) ([]string, error) {
	folded := map[string]string{}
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
