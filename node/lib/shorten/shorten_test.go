package shorten

import "testing"

func TestPrintableLimit(t *testing.T) {
	for text, want := range map[string]string{
		"123456":     "123456",
		"12345678":   "12345678",
		"123456789":  "12345…",
		"123456\n":   `123456\n`,
		"1234\n5678": "1234…",
		"1234é5678":  "1234…",
	} {
		if got := Printable(text, 8); got != want {
			t.Errorf("Printable(%q, 8) = %q, want %q", text, got, want)
		}
	}
}
