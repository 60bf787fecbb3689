package document

import (
	"bytes"
	"encoding/json"

	"fleet/node/lib/datafile"
	"fleet/node/lib/storedtext"
)

// IsJSON reports whether a document is read as JSON, and not as YAML.
func IsJSON(content []byte) bool {
	content, err := storedtext.Decode(content)
	return err == nil && bytes.HasPrefix(bytes.TrimLeft(content, " \t\r\n"), []byte("{"))
}

// ToJSON returns a document as indented JSON with the same meaning and order of keys.
func ToJSON(content []byte) (string, error) {
	content, err := storedtext.Decode(content)
	if err != nil {
		return "", err
	}

	format := datafile.JSON
	if !IsJSON(content) {
		format = datafile.YAML
		content = trimYAML(content)
	}
	root, err := parseNodes(format, content)
	if err != nil {
		return "", err
	}

	var indented bytes.Buffer
	err = json.Indent(&indented, root.JSON(), "", "  ")
	return indented.String() + "\n", err
}

// ToYAML returns a document as YAML with the same meaning and order of keys, without comments.
func ToYAML(content []byte) (string, error) {
	text, err := ToJSON(content)
	if err != nil {
		return "", err
	}
	return datafile.ToYAML([]byte(text))
}
