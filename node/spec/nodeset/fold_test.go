package nodeset

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
)

func TestFoldNames(t *testing.T) {
	numbered := func(format string, from, to int) string {
		var all []string
		for i := from; i <= to; i++ {
			all = append(all, fmt.Sprintf(format, i))
		}
		return strings.Join(all, " ")
	}
	tests := []struct{ name, in, want string }{
		{"one", "web1", "web1"},
		{"range", numbered("web%02d", 1, 17), "web[01-17]"},
		{"without zeros", numbered("web%d", 8, 12), "web[8-12]"},
		{"across the width", numbered("web%02d", 98, 101), "web[98-101]"},
		{"gap", "web01 web02 web05", "web[01-02,05]"},
		{"any order", "web3 web1 web2", "web[1-3]"},
		{"widths apart", "web1 web01", "web01,web1"},
		{"suffix", "web1.example web2.example", "web[1-2].example"},
		{"two suffixes", "web1.a web2.b", "web1.a,web2.b"},
		{"number in the domain", "web.dc1 web.dc2", "web.dc1,web.dc2"},
		{"two numbers", "rack1-web1 rack1-web2 rack2-web1", "rack1-web[1-2],rack2-web1"},
		{"number in the middle", "web1-eu web2-eu", "web[1-2]-eu"},
		{"no number", "alpha beta", "alpha,beta"},
		{"IDs", "mi-00000000000000001 mi-00000000000000002", "mi-00000000000000001,mi-00000000000000002"},
		{"very long", "a12345678901234567890 a12345678901234567891", "a12345678901234567890,a12345678901234567891"},
		{"an address", "10.0.0.1", "10.0.0.1"},
		{"none", "", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := Fold(strings.Fields(tt.in)); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

func TestNaturalCompare(t *testing.T) {
	order := []string{"", "a", "a1", "a02", "a2", "a10", "a10b", "b1"}
	for i := range order {
		for j := range order {
			got, want := Compare(order[i], order[j]), cmp.Compare(i, j)
			if got != want {
				t.Errorf("%q, %q: got %d, want %d", order[i], order[j], got, want)
			}
		}
	}
}
