package pkgtool

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/rmtree"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/sysfile"
)

// ReadSmall returns the content of a file, or nothing if it cannot be read.
func ReadSmall(path string) []byte {
	b, _ := os.ReadFile(path) //nolint:errcheck // a missing file reads as empty
	return b
}

// ReadLine is like ReadSmall, but trims white space.
func ReadLine(path string) string { return strings.TrimSpace(string(ReadSmall(path))) }

// BootTime returns when the Linux host below root started, or the zero time.
func BootTime(root string) time.Time {
	for line := range strings.Lines(string(ReadSmall(filepath.Join(root, "proc/stat")))) {
		if text, ok := strings.CutPrefix(line, "btime "); ok {
			seconds, _ := strconv.ParseInt(strings.TrimSpace(text), 10, 64) //nolint:errcheck // the kernel wrote it
			return time.Unix(seconds, 0)
		}
	}
	return time.Time{}
}

// ReadRelease reads an os-release file.
func ReadRelease(path string) patchspec.OSRelease {
	return sysfile.OSRelease(string(ReadSmall(path))) // a missing file is reported later as an unsupported system
}

// ParseFields reads the "Key: value" lines of a text.
func ParseFields(text string) map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(text) {
		if k, v, ok := strings.Cut(line, ":"); ok {
			all[k] = strings.TrimSpace(v)
		}
	}
	return all
}

// ReadSections reads the values of INI files, by section and key. As in dnf, an indented line
// continues the value before it, which then has several lines.
func ReadSections(pattern string) map[[2]string]string {
	values := map[[2]string]string{}
	for _, path := range MatchingFiles(pattern) {
		parseSections(string(ReadSmall(path)), values)
	}
	return values
}

// parseSections adds the values in one INI file.
func parseSections(text string, values map[[2]string]string) {
	var section, key string // key is empty unless the next line can continue its value
	for line := range strings.Lines(text) {
		indented := line[0] == ' ' || line[0] == '\t'
		line = strings.TrimSpace(line)

		switch {
		case line == "", line[0] == '#', line[0] == ';':
			continue
		case line[0] == '[':
			section, _, _ = strings.Cut(line[1:], "]")
			key = ""
		case indented && key != "":
			values[[2]string{section, key}] += "\n" + line
		default:
			name, value, _ := strings.Cut(line, "=")
			key = strings.TrimSpace(name)
			values[[2]string{section, key}] = strings.TrimSpace(value)
		}
	}
}

// OneLine joins the lines of a value from ReadSections with spaces, which also separate dnf's lists.
func OneLine(value string) string { return strings.TrimSpace(strings.ReplaceAll(value, "\n", " ")) }

// MatchingFiles returns the paths that match a glob pattern.
func MatchingFiles(pattern string) []string {
	paths, _ := filepath.Glob(pattern) //nolint:errcheck // a malformed pattern matches nothing
	return paths
}

// Section returns some values of a section that ReadSections has read, each on one line.
func Section(config map[[2]string]string, name string, keys []string) map[string]string {
	values := map[string]string{}
	for _, key := range keys {
		values[key] = OneLine(config[[2]string{name, key}])
	}
	return exportspec.Pick(values, keys)
}

// Link replaces to with a hard link to from, and creates its directory.
func Link(from, to string) error {
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), rmtree.All(to)); err != nil {
		return err
	}
	return os.Link(from, to)
}

// RemoveIfExists removes a file. A missing one is not an error.
func RemoveIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
