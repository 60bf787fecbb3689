package mask

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func setOf(secrets ...string) *Set {
	s := new(Set)
	for _, secret := range secrets {
		s.Add([]byte(secret))
	}
	return s
}

// inPieces masks text in writes of size bytes.
func inPieces(t *testing.T, s *Set, text string, size int) (got string, masked bool) {
	t.Helper()
	var out strings.Builder
	w := s.NewWriter(&out)
	for piece := range slices.Chunk([]byte(text), size) {
		_, err := w.Write(piece)
		testcheck.NoError(t, err)
	}
	testcheck.NoError(t, w.Flush())
	return out.String(), w.Masked()
}

func TestSecretsAreMaskedAcrossWrites(t *testing.T) {
	s := setOf("hunter2\n", "er2345", "hunted", "no", "short", "line 1\nline 2", "MIIEvQIBADAN\r\n  BgkqhkiG9w0B\n")
	for text, want := range map[string]string{
		"":                                   "",
		"no short secret, hun":               "no short secret, hun",
		"> MIIEvQIBADAN BgkqhkiG9w0B line 1": "> *** *** line 1",
		"password=hunter2":                   "password=***",
		"hunter2345 hunter2hunted!":          "*** ******!",
		"key:\nline 1\nline 2\n.":            "key:\n***\n.",
	} {
		for size := 1; size <= len(text)+1; size++ {
			if got, masked := inPieces(t, s, text, size); got != want || masked != (want != text) {
				t.Errorf("%q in pieces of %d: got %q (masked: %t), want %q", text, size, got, masked, want)
			}
		}
	}
}

func TestLinesWithoutValuesAreNotSecret(t *testing.T) {
	for line, secret := range map[string]bool{
		"-----BEGIN CERTIFICATE-----":       false,
		"-----END OPENSSH PRIVATE KEY-----": false,
		"[default]":                         false,
		"[profile prod]":                    false,
		"clusters:":                         false,
		`"credentials": {`:                  false,
		"</settings>":                       false,
		"#!/usr/bin/env bash":               false,
		"##########":                        false,
		"password = swordfish":              true,
		`"token": "abc",`:                   true,
		"<password>abc</password>":          true,
		"swordfish":                         true,
		"# was: swordfish":                  true,
	} {
		got := setOf("first\n" + line + "\nlast").Text(line)
		if masked := got != line; masked != secret {
			t.Errorf("got %q for the line %q, want it masked: %t", got, line, secret)
		}
	}
}

func TestOnlyThePrefixOfASecretIsHeldBack(t *testing.T) {
	var out strings.Builder
	w := setOf("correct horse battery staple").NewWriter(&out)
	for _, step := range []struct{ write, want string }{
		{"Continue? ", "Continue? "},
		{"a correct ho", "a "},
		{"st\n", "correct host\n"},
		{"correct horse battery stapl", ""},
		{"e", "***"},
	} {
		out.Reset()
		fmt.Fprint(w, step.write)
		if out.String() != step.want {
			t.Errorf("writing %q passed on %q, want %q", step.write, out.String(), step.want)
		}
	}
}

func TestAddReachesWritersAndSubscribers(t *testing.T) {
	var out strings.Builder
	s := setOf("initial")
	w := s.NewWriter(&out)
	fmt.Fprint(w, "initial second ")
	seen, stop := s.Subscribe(func(added [][]byte) { fmt.Fprintf(&out, "%s ", added) })

	s.Add([]byte("initial"), []byte("second"))
	stop()
	s.Add([]byte("latest"))
	fmt.Fprint(w, "second latest")

	if want := "*** second [second] *** ***"; out.String() != want || len(seen) != 1 {
		t.Errorf("got %q after the secrets %q, want %q after one", out.String(), seen, want)
	}
}

// naive masks text by trying each pattern at each position.
func naive(s *Set, text string) string {
	var out strings.Builder
	patterns := patternsOf(s.secrets)
	covered := 0
	for i := range len(text) {
		end := 0
		for _, pattern := range patterns {
			if strings.HasPrefix(text[i:], string(pattern)) {
				end = max(end, i+len(pattern))
			}
		}

		switch {
		case i < covered:
		case end > 0:
			out.WriteString(Replacement)
		default:
			out.WriteByte(text[i])
		}
		covered = max(covered, end)
	}
	return out.String()
}

func TestAgreesWithNaiveSearch(t *testing.T) {
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		alphabet := "ab\ncd"[:2+random.IntN(4)] // few letters, so that secrets overlap
		word := func(n int) string {
			b := make([]byte, n)
			for i := range b {
				b[i] = alphabet[random.IntN(len(alphabet))]
			}
			return string(b)
		}

		shortest := 3 + random.IntN(40)
		secrets := make([]string, 1+random.IntN(5))
		for i := range secrets {
			secrets[i] = word(shortest + random.IntN(10))
		}
		var text strings.Builder
		for range 8 {
			secret := secrets[random.IntN(len(secrets))]
			text.WriteString(word(random.IntN(5)) + secret[:min(len(secret), random.IntN(2*len(secret)))])
		}

		s := setOf(secrets...)
		got, _ := inPieces(t, s, text.String(), 1+random.IntN(100))
		if want := naive(s, text.String()); got != want {
			t.Fatalf("seed %d: %q with the secrets %q: got %q, want %q", seed, text.String(), secrets, got, want)
		}
	}
}

func FuzzWriter(f *testing.F) {
	f.Add("xabcdefghy", "abcdef", "cdefgh", uint8(2))
	f.Add("[default]\nkey = 12345678", "[default]\nkey = 12345678\n", "aaaaaaaaa", uint8(0))
	f.Fuzz(func(t *testing.T, text, first, second string, size uint8) {
		s := setOf(first, second)
		got, _ := inPieces(t, s, text, 1+int(size))
		if want := naive(s, text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func BenchmarkWriter(b *testing.B) {
	random := rand.New(rand.NewPCG(1, 0))
	var log bytes.Buffer
	for log.Len() < 64<<10 {
		fmt.Fprintf(&log, "level=info msg=\"request served\" id=%016x status=200 bytes=%d\n", random.Uint64(), random.IntN(1e6))
	}

	for _, c := range []struct{ secrets, length int }{{1, 6}, {1, 8}, {1, 16}, {500, 8}, {500, 16}, {500, 40}} {
		b.Run(fmt.Sprintf("%d secrets of %d bytes", c.secrets, c.length), func(b *testing.B) {
			s := new(Set)
			for range c.secrets {
				secret := make([]byte, c.length)
				for i := range secret {
					secret[i] = byte('0' + random.IntN('z'-'0'))
				}
				s.Add(secret)
			}

			w := s.NewWriter(io.Discard)
			b.SetBytes(int64(log.Len()))
			for b.Loop() {
				_, _ = w.Write(log.Bytes())
			}
		})
	}
}
