package targets

import (
	"strings"

	"fleet/node/spec/nodeset"
)

// Resembles reports whether a word matches hosts, or may be a typo for a host or for *.DOMAIN.
func (d *Directory) Resembles(word string) bool {
	for _, set := range []string{word, strings.ReplaceAll(word, "_", "-")} {
		if ids, _, _ := d.resolveNodeSet(set, nil); len(ids) > 0 {
			return true
		}
	}

	word, isDomain := strings.CutPrefix(word, "*.")
	var known []string
	for _, n := range d.all {
		if !isDomain {
			known = append(known, n.Name)
			continue
		}

		// Collect every parent domain: b.c and c for a.b.c.
		parts := strings.Split(n.Name, ".")
		for i := 1; i < len(parts); i++ {
			known = append(known, strings.Join(parts[i:], "."))
		}
	}
	return !strings.Contains(word, "/") && nodeset.Nearest(known, word) != ""
}
