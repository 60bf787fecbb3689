package folder

import (
	"fmt"
	"strings"

	"fleet/node/lib/datafile"
)

// value is a value of a YAML or JSON file. Scalars are text as it was written:
// 1.10 stays 1.10, and 0123 stays 0123.
type value struct {
	line   int // 0 where it is not known
	null   bool
	text   string
	list   []*value
	table  []pair
	isText bool
	isList bool

	position datafile.Position
}

type pair struct {
	key   string
	value *value
}

// get is the value of a key in any case of letters; nil if there is none.
func (v *value) get(key string) *value {
	for _, p := range v.table {
		if strings.EqualFold(p.key, key) {
			return p.value
		}
	}
	return nil
}

// at names the place of a value for a message.
func (v *value) at() string {
	if v.line == 0 {
		return ""
	}
	return fmt.Sprintf("line %d: ", v.line)
}

func (v *value) add(key string, e *value) {
	if v.isList {
		v.list = append(v.list, e)
	} else {
		v.table = append(v.table, pair{key, e})
	}
}

// parseTree reads a JSON or YAML file.
func parseTree(b []byte) (*value, error) {
	root, err := datafile.Parse(b, datafile.Options{MaxSize: MaxImport})
	if err != nil {
		return nil, err
	}
	return valueOf(root), nil
}

// valueOf empties n as it goes, so that a large file is not in memory twice.
func valueOf(n *datafile.Node) *value {
	v := &value{line: int(n.Line), position: n.Position}
	switch n.Kind {
	case datafile.Null:
		v.null = true
	case datafile.List:
		v.isList = true
		for _, item := range n.Items {
			v.add("", valueOf(item))
		}
	case datafile.Map:
		for _, p := range n.Pairs {
			v.add(p.Key, valueOf(p.Value))
		}
	default:
		v.isText, v.text = true, n.Text
	}
	n.Items, n.Pairs = nil, nil
	return v
}
