package targets

import (
	"strings"
	"testing"
)

func TestResembles(t *testing.T) {
	d := someDirectory("web-1 web-2 cache db1.prod.example.org")
	for want, words := range map[bool]string{
		true:  "*.org *.ogr *.prdo.example.org *.prod web_1 web_* web_[1-2] .web-1",
		false: "*.log .git cache/ node_modules *~ /web-1 *.[oa]",
	} {
		for word := range strings.FieldsSeq(words) {
			if d.Resembles(word) != want {
				t.Errorf("%s: want %v", word, want)
			}
		}
	}
}
