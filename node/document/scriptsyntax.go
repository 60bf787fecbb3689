package document

import (
	"slices"
	"strings"
)

// SyntaxAsData returns the names of the references whose values contain shell syntax that SSM would
// interpret, but that Compose passes as data.
func (s *Script) SyntaxAsData() (names []string) {
	sh := bourne
	if s.PowerShell {
		sh = powerShell
	}
	whole, err := s.wholeLines(sh)
	if err != nil {
		return nil // Compose reports it
	}
	lines, m, values := s.withPlaceholders(whole)
	if len(values) == 0 {
		return nil
	}

	// What counts as syntax depends on the quotes around a value. Scanning the script records that in m.
	sh.places(strings.Join(lines, "\n")+"\n", m)
	for i, value := range values {
		if m.syntax[i].MatchString(value.Text) && !slices.Contains(names, value.Name) {
			names = append(names, value.Name)
		}
	}
	return names
}
