package datafile

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"unicode"

	"github.com/goccy/go-yaml"
)

// Scripts read this layout, which release 0.2.0 wrote.
func TestLayout(t *testing.T) {
	const text = `{"Nodes":[{"Name":"web1","Labels":{"a":"1.10","b":"x: y"},"Tags":[],"More":{},"Out":"one\n\ntwo\n","At":1790000000.25,"On":true},
		[1,["a"]],"b\nc",null],"Time":"2026-07-07T12:00:00Z","Empty":"","Path":"/a/b c","Address":"10.0.0.1:7946","Version":"1.2.3"}`
	var tree any
	if err := yaml.UnmarshalWithOptions([]byte(strings.Replace(text, ".25", "", 1)), &tree, yaml.UseOrderedMap()); err != nil {
		t.Fatal(err)
	}
	library, err := yaml.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Replace(string(library), "1790000000", "1790000000.25", 1)
	if got, err := ToYAML([]byte(text)); err != nil || got != want {
		t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
	}
}

var awkward = append([]string{
	"\tlead", "\r", "\x00", "\x1b[2J", "\x7f", "\u0085", "\u2028", "\u202e", "\ufeff", "\U000e0041", "😀", "é", "\\", "#", "'", "\"", "%", "@", "!", "=", "?", "-", ".",
	"null", "No", "0x1F", "0o7", "1e9", "1_000", "12:30:45", ".inf", "2026-1-2", "99999999999999999999", "word", "word", "line\n", "line\n",
}, fragments...)

func randomText(random *rand.Rand) (s string) {
	for range random.IntN(4) {
		s += awkward[random.IntN(len(awkward))]
	}
	return s
}

func randomValue(random *rand.Rand, depth int) any {
	switch kind := random.IntN(4); {
	case depth < 4 && kind == 0:
		list := []any{}
		for range random.IntN(4) {
			list = append(list, randomValue(random, depth+1))
		}
		return list
	case depth < 4 && kind == 1:
		m := map[string]any{}
		for range random.IntN(4) {
			m[randomText(random)] = randomValue(random, depth+1)
		}
		return m
	}
	return []any{nil, true, randomText(random), randomText(random), randomText(random)}[random.IntN(5)]
}

func TestRoundTrip(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 3000 {
		value := map[string]any{"Value": randomValue(random, 0), "Z": randomText(random)}
		encoded, _ := json.Marshal(value)
		text, err := ToYAML(encoded)
		if err != nil || strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
			t.Fatalf("%s: %q, %v", encoded, text, err)
		}
		if got, want := outcome(text, Options{}), outcome(string(encoded), Options{}); got != want {
			t.Fatalf("%s\ngot  %s\nwant %s", text, got, want)
		}
		var back map[string]any
		if err := yaml.Unmarshal([]byte(text), &back); err != nil || !reflect.DeepEqual(back, value) {
			t.Fatalf("%s\nthe library reads %q, %v; want %q", text, back, err, value)
		}
	}
}
