package savedtext

import "testing"

func TestConflictLine(t *testing.T) {
	for text, want := range map[string]int{
		"a\n<<<<<<< HEAD\nb\n=======\nc\n>>>>>>> topic\n":          2,
		"<<<<<<< HEAD\r\n||||||| base\r\n=======\r\n>>>>>>> topic": 1,
		"Heading\n=======\n>>>>>>> an old quotation\n":             0,
		"  <<<<<<< HEAD\n  =======\n  >>>>>>> an example\n":        0,
	} {
		if got := ConflictLine(text); got != want {
			t.Errorf("%q: got line %d, want %d", text, got, want)
		}
	}
}
