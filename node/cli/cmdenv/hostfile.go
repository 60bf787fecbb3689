package cmdenv

import (
	"fmt"
	"os"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/operator/targets"
)

// maxHostFile is the size limit of a host list file. It leaves room for a short comment after
// each name.
const maxHostFile = 1 << 20

// HostSets normalizes node set arguments. It also accepts files (@./FILE) and their contents
// ("$(cat hosts)"), with optional commas, comments, byte order marks and CRLF line endings.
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
			set = joinHostLines(lines)
		case strings.ContainsAny(set, "\r\n"):
			set = joinHostLines(hostLines("", set))
		case isReference:
			// Never read this file: the hosts of @web must not depend on the working directory.
			if info, err := os.Stat(name); err == nil && !info.IsDir() {
				origin.UnreadFiles = append(origin.UnreadFiles, name)
			}
		}
		sets = append(sets, set)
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

	// Check the whole file first, because a list in brackets can span lines.
	err = targets.CheckSet(joinHostLines(lines))
	if err == nil {
		return lines, nil
	}
	for _, line := range lines {
		if err := targets.CheckSet(line.Set); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", path, line.Number, err)
		}
	}
	return nil, fmt.Errorf("%s: %w", path, err)
}

// hostLines returns the lines that list hosts, without their comments.
func hostLines(path, text string) (lines []targets.FileLine) {
	for i, line := range strings.Split(text, "\n") {
		set, _, _ := strings.Cut(line, "#")
		set = strings.Trim(set, ", \t\r")
		if set != "" {
			lines = append(lines, targets.FileLine{File: path, Number: i + 1, Set: set})
		}
	}
	return lines
}

func joinHostLines(lines []targets.FileLine) string {
	return strings.Join(operator.Map(lines, func(line targets.FileLine) string { return line.Set }), ",")
}
