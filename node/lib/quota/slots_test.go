package quota

import "testing"

func TestSlots(t *testing.T) {
	p := NewSlots[string](5, 3)
	enter := func(who string, want bool) {
		t.Helper()
		if got := p.Acquire(who); got != want {
			t.Errorf("%s with %d taken: %v, want %v", who, p.Taken(), got, want)
		}
	}
	for range 3 {
		enter("a", true)
	}
	enter("a", false) // per-identity limit reached
	enter("b", true)
	enter("b", true)
	enter("c", false) // total limit reached
	p.Release("a")
	enter("c", true)
	enter("a", false)
	for _, who := range []string{"a", "a", "b", "b", "c"} {
		p.Release(who)
	}
	if p.Taken() != 0 || len(p.by) != 0 {
		t.Errorf("%d places and %d identities are left", p.Taken(), len(p.by))
	}
}
