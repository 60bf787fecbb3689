package fleet

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// GrantType is the type of definitions that are grants. A grant's name is a path:
// hosts may read the parameter of that name and all below it. A grant for a flat
// name, which has no slash, covers only that parameter.
const GrantType = "Grant"

// ReadGrant is the content of a grant: the list of permitted readers.
type ReadGrant struct {
	Readers []Reader `json:"Readers"`
}

// Reader selects hosts and accounts on them.
type Reader struct {
	Labels map[string]string `json:"Labels,omitempty"` // a host must have all of these; empty matches every host
	Users  []string          `json:"Users,omitempty"`  // account names or numeric IDs, in addition to root
}

// Hosts returns a human-readable description of the selected hosts.
func (r *Reader) Hosts() string {
	if len(r.Labels) == 0 {
		return "every host"
	}
	var all []string
	for _, k := range slices.Sorted(maps.Keys(r.Labels)) {
		all = append(all, k+"="+r.Labels[k])
	}
	return strings.Join(all, " ")
}

// Is reports whether r selects a host with these labels.
func (r *Reader) Is(labels map[string]string) bool {
	for k, v := range r.Labels {
		if have, there := labels[k]; !there || have != v {
			return false
		}
	}
	return true
}

// Covers reports whether a grant for path applies to the named parameter.
func Covers(path, name string) bool {
	rest, ok := strings.CutPrefix(name, path)
	return ok && (rest == "" || rest[0] == '/')
}

// Encode returns the canonical encoding of the grant.
func (g *ReadGrant) Encode() []byte {
	all := make([]Reader, len(g.Readers))
	for i, r := range g.Readers {
		all[i] = Reader{r.Labels, slices.Compact(slices.Sorted(slices.Values(r.Users)))}
	}
	slices.SortFunc(all, func(a, b Reader) int {
		return cmp.Or(strings.Compare(a.Hosts(), b.Hosts()), slices.Compare(a.Users, b.Users))
	})
	b, err := json.Marshal(&ReadGrant{all})
	if err != nil {
		panic(fmt.Sprintf("encode a grant: %v", err)) // encoding strings cannot fail
	}
	return b
}
