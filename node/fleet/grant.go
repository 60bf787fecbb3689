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

// ReadGrant is the content of one: who may read.
type ReadGrant struct {
	Readers []Reader `json:"Readers"`
}

// Reader is hosts, and the accounts on them.
type Reader struct {
	Labels map[string]string `json:"Labels,omitempty"` // that a host must have, all of them; none is every host
	Users  []string          `json:"Users,omitempty"`  // names or numbers of accounts besides root
}

// Hosts says in words which hosts a reader is.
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

// Is reports whether a host with these labels is one of them.
func (r *Reader) Is(labels map[string]string) bool {
	for k, v := range r.Labels {
		if have, there := labels[k]; !there || have != v {
			return false
		}
	}
	return true
}

// Covers reports whether a grant for path is one for the parameter name.
func Covers(path, name string) bool {
	rest, ok := strings.CutPrefix(name, path)
	return ok && (rest == "" || rest[0] == '/')
}

// Encode gives the same bytes for the same grant.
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
		panic(fmt.Sprintf("encode a grant: %v", err)) // texts always encode
	}
	return b
}
