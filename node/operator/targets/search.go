package targets

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

const maxSearchWords = 20

// Search returns a copy of those nodes that match every word of text, in their order.
// A word is a label selector (role=web), a node set (web[01-20], @TARGET), or any part of
// a name, address or label value. IDs match by their beginning. Double quotes keep spaces
// in a word. Unlike Resolve, Search only notes names that no host has.
func Search(ctx context.Context, api *client.Client, nodes []fleet.NodeView, text string) (_ []fleet.NodeView, notes []string, _ error) {
	d := &Directory{all: nodes, target: func(name string) (*fleet.TargetView, error) { return findGroup(ctx, api, name) }}
	found, err := d.search(text)
	return found, d.notes, err
}

func (d *Directory) search(text string) ([]fleet.NodeView, error) {
	words := searchWords(text)

	// No host can match two whole names, so read "web1 web2" as the node set "web1,web2".
	if len(words) > 1 && d.areNames(words) {
		words = []string{strings.Join(words, ",")}
	}
	if len(words) > maxSearchWords {
		return nil, operator.Usagef("a search can have at most %d words", maxSearchWords).
			WithHint("separate host names with commas: web1,web2")
	}

	d.limit = maxNamed + len(d.all) // no command lists the result, so it may be the whole fleet
	found := slices.Clone(d.all)
	for _, word := range words {
		matches, err := d.matcher(word)
		if err != nil {
			return nil, err
		}
		found = slices.DeleteFunc(found, func(n fleet.NodeView) bool { return !matches(n) })
	}
	return found, nil
}

// searchWords splits text at spaces, except in quotes and around commas and equal signs. For
// example, `role = web "rack 7"` has the words `role=web` and `rack 7`.
func searchWords(text string) []string {
	quoted := false
	fields := strings.FieldsFunc(text, func(r rune) bool {
		if r == '"' {
			quoted = !quoted
		}
		return !quoted && unicode.IsSpace(r)
	})

	var words []string
	for _, word := range fields {
		if last := len(words) - 1; last >= 0 && continues(words[last], word) {
			words[last] += word
		} else {
			words = append(words, word)
		}
	}
	return operator.Map(words, func(w string) string { return strings.ReplaceAll(w, `"`, "") })
}

// continues reports whether two words are one with a space in it: "web1, web2" or "role = web".
func continues(previous, word string) bool {
	if strings.HasPrefix(word, ",") || strings.HasPrefix(word, "=") || strings.HasPrefix(word, "!=") {
		return true
	}
	if strings.Contains(word, "=") {
		return false // a selector of its own
	}
	return strings.HasSuffix(previous, ",") || strings.HasSuffix(previous, "=")
}

// areNames reports whether each word is a host's whole name, as in a pasted list.
func (d *Directory) areNames(words []string) bool {
	names := map[string]bool{}
	for _, word := range words {
		names[word] = true
	}
	for _, n := range d.all {
		delete(names, n.Name)
	}
	return len(names) == 0
}

// matcher returns the test for one word of a search.
func (d *Directory) matcher(word string) (func(fleet.NodeView) bool, error) {
	switch {
	case strings.Contains(word, "="):
		return labelMatcher(word)
	case nodeset.IsExpression(word):
		return d.nodeSetMatcher(word)
	default:
		return textMatcher(word), nil
	}
}

func labelMatcher(selector string) (func(fleet.NodeView) bool, error) {
	// In "role=", the user has not typed the value yet, so match every host that has the key.
	if !strings.HasSuffix(selector, "!=") {
		selector = strings.TrimSuffix(selector, "=")
	}

	with, without, err := ParseLabels([]string{selector})
	if err != nil {
		return nil, err
	}
	return func(n fleet.NodeView) bool { return fleet.HasLabels(n.Labels, with) && !HasAny(n, without) }, nil
}

// nodeSetMatcher also adds a note to d about the names that no host has.
func (d *Directory) nodeSetMatcher(set string) (func(fleet.NodeView) bool, error) {
	if d.byNameOrID == nil {
		d.index()
	}

	// In "web1,", the user has not typed the next name yet.
	if set != "," {
		set = strings.TrimSuffix(set, ",")
	}
	ids, missing, err := d.resolveNodeSet(set, nil)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		d.notes = append(d.notes, fmt.Sprintf("no such hosts: %.200s", nodeset.Fold(missing)))
	}

	slices.Sort(ids)
	return func(n fleet.NodeView) bool {
		_, ok := slices.BinarySearch(ids, string(n.InstanceId))
		return ok
	}, nil
}

func textMatcher(word string) func(fleet.NodeView) bool {
	word = strings.ToLower(word)
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), word) }
	return func(n fleet.NodeView) bool {
		for _, value := range n.Labels {
			if has(value) {
				return true
			}
		}

		// Match addresses and IDs only if the word looks like one. Otherwise "1" or "m" would match
		// nearly every host.
		byAddress := strings.ContainsAny(word, ".:") && has(n.Address)
		byID := strings.HasPrefix(word, "mi-") && strings.HasPrefix(string(n.InstanceId), word)
		return has(n.Name) || byAddress || byID
	}
}
