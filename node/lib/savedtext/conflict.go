package savedtext

import "strings"

// ConflictLine returns the number of the line at which an unresolved merge conflict starts, or 0.
// It requires all three of Git's markers in order, because each one alone can be ordinary text.
func ConflictLine(text string) int {
	number, start := 0, 0
	divided := false
	for line := range strings.Lines(text) {
		number++
		switch {
		case strings.HasPrefix(line, "<<<<<<< "):
			start = number
		case start > 0 && strings.TrimRight(line, "\r\n") == "=======":
			divided = true
		case divided && strings.HasPrefix(line, ">>>>>>> "):
			return start
		}
	}
	return 0
}
