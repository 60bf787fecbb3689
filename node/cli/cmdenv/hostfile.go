package cmdenv

import (
	"fmt"
	"os"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// maxHostFile is the size limit of a host list file. It leaves room for a short comment after
// each name.
const maxHostFile = 1 << 20

// HostSets normalizes node set arguments. It also accepts files (@./FILE) and their contents
// ("$(cat hosts)"), with optional commas, comments, byte order marks and CRLF line endings. Each line is
// its own set, so the result can have more sets than there are values.
func HostSets(values []string) ([]string, error) {
	return readHostSets(values, new(targets.Origin))
}

// readHostSets is like HostSets, and records the files in origin.
func readHostSets(values []string, origin *targets.Origin) ([]string, error) {
	sets := make([]string, 0, len(values))
	for _, value := range values {
		text, err := savedtext.Transcode([]byte(value)) // it can be the content of a file
		if err != nil {
			return nil, Usagef("invalid list of hosts: %s", err)
		}
		set := string(text)
		name, isReference := strings.CutPrefix(set, "@")

		switch {
		case isReference && strings.ContainsAny(name, `/\`):
			lines, err := readHostFile(name)
			if err != nil {
				return nil, err
			}
			origin.Lines = append(origin.Lines, lines...)
			sets = append(sets, setsOfLines(lines)...)
		case strings.ContainsAny(set, "\r\n"):
			sets = append(sets, setsOfLines(hostLines("", set))...)
		case isReference:
			// Never read this file: the hosts of @web must not depend on the working directory.
			if info, err := os.Stat(name); err == nil && !info.IsDir() {
				origin.UnreadFiles = append(origin.UnreadFiles, name)
			}
			sets = append(sets, set)
		default:
			sets = append(sets, set)
		}
	}
	return sets, nil
}

// readHostFile reads a host file and checks its syntax.
func readHostFile(path string) ([]targets.FileLine, error) {
	content, err := bounded.ReadFile(path, maxHostFile)
	if err != nil {
		return nil, err
	}
	content, err = savedtext.Decode(content)
	if err != nil {
		return nil, Usagef("%s: %s", path, err)
	}

	lines := hostLines(path, string(content))
	if len(lines) == 0 {
		return nil, Usagef("%s lists no hosts", path)
	}

	for _, line := range lines {
		if err := targets.CheckSet(line.Set); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", path, line.Number, err)
		}
	}
	return lines, nil
}

// hostLines returns the lines that list hosts, without their comments. A list in brackets can span
// lines, which then count as one.
func hostLines(path, text string) (lines []targets.FileLine) {
	var open []string // the parts of the last line, while its brackets are open
	for i, line := range strings.Split(text, "\n") {
		set, _, _ := strings.Cut(line, "#")
		set = strings.Trim(set, ", \t\r")
		if set == "" {
			continue
		}

		if open == nil {
			lines = append(lines, targets.FileLine{File: path, Number: i + 1, Set: set})
		}
		opening, closing := strings.LastIndexByte(set, '['), strings.LastIndexByte(set, ']')
		switch {
		case opening > closing, open != nil && closing < 0:
			open = append(open, set)
		case open != nil:
			lines[len(lines)-1].Set = strings.Join(append(open, set), ",")
			open = nil
		}
	}
	return lines
}

// setsOfLines returns node sets whose union has the hosts of the lines. The plain lists become one
// set, so that one error names all of their unknown hosts. Without lines, the result is one empty set.
func setsOfLines(lines []targets.FileLine) (sets []string) {
	var lists []string
	for _, line := range lines {
		if nodeset.IsList(line.Set) {
			lists = append(lists, line.Set)
		} else {
			sets = append(sets, line.Set)
		}
	}

	if len(lists) > 0 || len(sets) == 0 {
		sets = append(sets, strings.Join(lists, ","))
	}
	return sets
}
