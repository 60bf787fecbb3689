package verdict

import "testing"

func TestStale(t *testing.T) {
	current := Input{Name: "a", Used: "1", Current: "1"}
	changed := func(name string) Input { return Input{Name: name, Used: "1", Current: "2"} }

	for want, inputs := range map[string][]Input{
		"":                   {current},
		"b is now 2":         {current, changed("b"), changed("b")},
		"b no longer exists": {{Name: "b", Used: "1"}},
		"a is now 2, b is now 2, c is now 2, d is now 2, e is now 2, and 1 more": {
			changed("a"), changed("b"), changed("c"), changed("d"), changed("e"), changed("f"),
		},
	} {
		if got := Stale(inputs...); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
