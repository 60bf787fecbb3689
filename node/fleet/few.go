package fleet

import (
	"fmt"
	"strings"
)

// FewOf formats a host list for a one-line warning: the first three names and a count of the rest.
func FewOf(hosts []string) string {
	text := strings.Join(hosts[:min(len(hosts), 3)], ", ")
	if len(hosts) > 3 {
		text += fmt.Sprintf(" and %d more", len(hosts)-3)
	}
	return text
}
