package document

// The input source of a file step names a file or directory beside the document. A client
// appends those files to the document under sourcesKey, so they are versioned, signed and
// delivered with it. The author's text and line numbers stay as they are.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/actions"
)

const sourcesKey = "sourceFiles"

// SourceType is the type of a SourceFile.
type SourceType string

// Values of SourceType.
const (
	SourceRegular    SourceType = "file"
	SourceExecutable SourceType = "executable"
	SourceDirectory  SourceType = "directory"
)

// SourceFile is a file or directory that is stored with a document.
type SourceFile struct {
	Path    string // set in Step.Sources: relative to the step's source, which itself is "."
	Type    SourceType
	Content string
}

// IsText reports whether the file can be a template.
func (f SourceFile) IsText() bool {
	return utf8.ValidString(f.Content) && !strings.ContainsRune(f.Content, 0)
}

// storedSource is the stored form of a SourceFile. Type is last because the parser trims white
// space from the end of a document, which would otherwise change the text of the last file.
type storedSource struct {
	Text   string     `json:"text,omitempty"`
	Base64 []byte     `json:"base64,omitempty"`
	Type   SourceType `json:"type"`
}

// readSources returns nil if any entry is malformed. That cannot make the document invalid,
// because earlier releases ignore the key. Instead, each step with a source fails.
func readSources(v any) map[string]SourceFile {
	entries, _ := v.(map[string]any)
	var all map[string]SourceFile
	for name, entry := range entries {
		f, ok := readSource(entry)
		if !ok || name != path.Clean(name) {
			return nil
		}
		if all == nil {
			all = map[string]SourceFile{}
		}
		all[name] = f
	}
	return all
}

// readSource parses one storedSource, which has a type and at most one of text and base64.
func readSource(entry any) (f SourceFile, ok bool) {
	fields, _ := entry.(map[string]any)
	if len(fields) > 2 {
		return f, false
	}

	for key, value := range fields {
		text, isText := value.(string)
		if !isText {
			return f, false
		}
		switch key {
		case "type":
			f.Type = SourceType(text)
		case "text":
			f.Content = text
		case "base64":
			decoded, err := base64.StdEncoding.DecodeString(text)
			if err != nil {
				return f, false
			}
			f.Content = string(decoded)
		default:
			return f, false
		}
	}
	return f, slices.Contains([]SourceType{SourceRegular, SourceExecutable, SourceDirectory}, f.Type)
}

// SourcePath returns the path that a file step's input source names, or "".
func (s *Step) SourcePath() string {
	action := actions.All[s.Action]
	if !action.ChangesFiles() || !slices.Contains(action.Inputs, "source") {
		return ""
	}

	source := s.inputLine("source")
	if source == "" {
		return ""
	}
	return path.Clean(source)
}

// sourcesOf returns the file or directory that a step's source names, followed by everything below it.
func (d *Document) sourcesOf(s *Step) []SourceFile {
	root := s.SourcePath()
	top, ok := d.sources[root]
	if !ok {
		return nil
	}

	top.Path = "."
	all := []SourceFile{top}
	for _, name := range slices.Sorted(maps.Keys(d.sources)) {
		if rest, below := strings.CutPrefix(name, root+"/"); below && fs.ValidPath(rest) {
			file := d.sources[name]
			file.Path = rest
			all = append(all, file)
		}
	}
	return all
}

// WithSources returns content, the text of d, with files appended. Their keys are paths
// relative to the document.
func (d *Document) WithSources(content []byte, files map[string]SourceFile) ([]byte, error) {
	if len(files) == 0 || maps.Equal(files, d.sources) {
		return content, nil
	}

	// An exported document already has the section, so it is unclear which version the user wants.
	if d.sources != nil {
		name := firstDifferentSource(files, d.sources)
		return nil, fmt.Errorf("the section %s differs from %s: remove the section to use the files beside the document, or the files to use the exported version", sourcesKey, name)
	}

	joined, err := appendSources(content, files)
	if !errors.Is(err, errAltered) {
		return joined, err
	}

	// Appending to YAML fails if the document is indented or ends with the marker "...", or if the
	// parser misreads a value. Convert it to JSON and try again.
	text, err := ToJSON(content)
	if err != nil {
		return nil, err
	}
	return appendSources([]byte(text), files)
}

// firstDifferentSource returns the path of a file that differs between a and b, or that one of them lacks.
func firstDifferentSource(a, b map[string]SourceFile) string {
	names := slices.Concat(slices.Sorted(maps.Keys(a)), slices.Sorted(maps.Keys(b)))
	for _, name := range names {
		if a[name] != b[name] {
			return name
		}
	}
	return ""
}

var errAltered = errors.New("cannot add the source files to the document; remove its section " + sourcesKey + " if it has one")

// appendSources adds a section with files to the end of a document's text. It parses the result,
// and returns errAltered unless hosts will read the files back exactly.
func appendSources(content []byte, files map[string]SourceFile) ([]byte, error) {
	stored := map[string]storedSource{}
	for name, f := range files {
		if f.IsText() {
			stored[name] = storedSource{Text: f.Content, Type: f.Type}
		} else {
			stored[name] = storedSource{Base64: []byte(f.Content), Type: f.Type}
		}
	}
	section, err := json.MarshalIndent(map[string]any{sourcesKey: stored}, "", "  ")
	if err != nil {
		return nil, err
	}

	if IsJSON(content) {
		// Merge the two objects: drop the document's closing brace and the section's opening one.
		open := bytes.TrimSpace(content[:bytes.LastIndexByte(content, '}')])
		content = slices.Concat(open, []byte(","), section[1:], []byte("\n"))
	} else {
		text, err := datafile.ToYAML(section)
		if err != nil {
			return nil, err
		}
		content = append(trimYAML(content), text...)
	}

	if len(content) > MaxContent {
		return nil, ErrSourcesTooLarge
	}
	if d, _ := read(content); d == nil || !maps.Equal(d.sources, files) {
		return nil, errAltered
	}
	return content, nil
}

// ErrSourcesTooLarge means that a document exceeds MaxContent with its source files.
var ErrSourcesTooLarge = fmt.Errorf("a document and its source files can have %d KiB together: split the document, or distribute large files with fleet cp", MaxContent>>10)

// Readable returns a document with its source files as plain lines, so that a diff shows what
// changed in them. Any other text is returned unchanged.
func Readable(text string) string {
	authorText, files, ok := cutSources(text)
	if !ok {
		return text
	}

	lines := []string{authorText}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		lines = append(lines, fmt.Sprintf("%s (%s)\n", name, files[name].Type))
		for line := range strings.Lines(files[name].displayText()) {
			lines = append(lines, name+": "+line)
		}
	}
	return strings.Join(lines, "")
}

// cutSources is the inverse of appendSources. ok is false if that function did not produce text.
func cutSources(text string) (authorText string, files map[string]SourceFile, ok bool) {
	// Look for the start of the section as appendSources writes it, in either format.
	inYAML := strings.LastIndex(text, "\n"+sourcesKey+":\n")
	inJSON := strings.LastIndex(text, ",\n  \""+sourcesKey+"\": {\n")
	sectionStart := max(inYAML, inJSON)
	if sectionStart < 0 {
		return "", nil, false
	}

	authorText = text[:sectionStart] + "\n"
	if IsJSON([]byte(text)) {
		authorText += "}\n"
	}

	d, _ := read([]byte(text))
	if d == nil {
		return "", nil, false
	}

	// Other keys may follow the section, and a diff must not hide them. Nothing was lost if the two
	// parts give the same text again.
	rejoined, err := appendSources([]byte(authorText), d.sources)
	if err != nil || string(rejoined) != text {
		return "", nil, false
	}
	return authorText, d.sources, true
}

// displayText returns the file's content as complete lines, or its digest if it is binary.
func (f SourceFile) displayText() string {
	if !f.IsText() {
		return fmt.Sprintf("(binary, SHA-256 %s)\n", fleet.Sum([]byte(f.Content)))
	}
	if f.Content != "" && !strings.HasSuffix(f.Content, "\n") {
		return f.Content + "\n(no newline at the end)\n"
	}
	return f.Content
}
