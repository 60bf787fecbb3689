package folder

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestInvalidLabels(t *testing.T) {
	for entries, want := range map[string]string{
		"- web1":                           "must be a map",
		"web1:":                            "line 3: expected the labels of web1",
		"web1: {role: [a, b]}":             "needs one value",
		"web1: {a b: c}":                   "label key",
		"web*: {a: b}":                     "line 3",
		"web[1-2]: {a: b}\n  web2: {a: c}": "line 4: an earlier entry gives web2 the label a=b",
	} {
		_, err := ParseLabels([]byte("kind: labels\nhosts:\n  " + entries))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", entries, err, want)
		}
	}
}

func FuzzLabels(f *testing.F) {
	f.Add("hosts:\n  web[01-03],db1: {v: 1.10, on: no, e: '', u: 'a:b'}\n  db1: {role: db}\n  db2: {}\n")
	f.Fuzz(func(t *testing.T, text string) {
		hosts, err := ParseLabels([]byte(text))
		if err != nil {
			return
		}
		again, err := ParseLabels(FormatLabels(hosts))
		if err != nil || !reflect.DeepEqual(hosts, again) {
			t.Errorf("%v became %v, %v", hosts, again, err)
		}
	})
}
