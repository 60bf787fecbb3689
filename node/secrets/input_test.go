package secrets

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestInputRoundTrip(t *testing.T) {
	input := Input{fleet.StdinName: {}, "DB_PASSWORD": []byte("a b\n\xff")}
	sealed, key, err := EncryptInput(input)
	testcheck.NoError(t, err)

	if got, want := fleet.DescribeInput(sealed.Values()), "stdin (0 bytes), DB_PASSWORD (5 bytes)"; got != want {
		t.Errorf("described as %q, want %q", got, want)
	}
	parsed, err := fleet.ParseSealedInput(sealed.Values())
	testcheck.NoError(t, err)
	got, err := DecryptInput(parsed, key)
	testcheck.NoError(t, err)
	if !reflect.DeepEqual(got, input) {
		t.Errorf("got %q, want %q", got, input)
	}
}

// A voter provides the key, and must not be able to choose what the host then reads.
func TestInputIsAuthenticated(t *testing.T) {
	sealed, key, err := EncryptInput(Input{"A": []byte("value")})
	testcheck.NoError(t, err)

	for _, wrong := range [][]byte{nil, key[:16], bytes.Repeat([]byte{1}, len(key))} {
		if _, err := DecryptInput(sealed, wrong); err == nil {
			t.Errorf("a wrong key of %d bytes opens the input", len(wrong))
		}
	}
	sealed.Items[0].Name = fleet.StdinName
	if _, err := DecryptInput(sealed, key); err == nil {
		t.Error("a variable opens as stdin")
	}
}

// Voters compute the digest of commands that clients of other releases have sealed.
func TestInputBindingIsStable(t *testing.T) {
	binding := InputBinding{Operator: "ada", Document: fleet.Sum(nil), RunAs: "app", Parameters: map[string][]string{
		"commands": {"cat"}, "shell": {"sh"}, "executionTimeout": {"60"}, fleet.InputParameter: {"ignored"},
	}}
	if got, want := binding.Digest().String(), "a3a47a0c77013f6d8aa984e2657129ddaed93f33578d94c8b2d8c0902257a07a"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzSealedInput(f *testing.F) {
	sealed, key, err := EncryptInput(Input{"A": []byte("value")})
	testcheck.NoError(f, err)
	f.Add(sealed.Values()[0], sealed.Values()[1])
	f.Add("v2 x y", "- AAAA")

	f.Fuzz(func(t *testing.T, header, item string) {
		parsed, err := fleet.ParseSealedInput([]string{header, item})
		if err != nil {
			return
		}
		again, err := fleet.ParseSealedInput(parsed.Values())
		if err != nil || !slices.Equal(again.Values(), parsed.Values()) {
			t.Errorf("%q does not survive encoding: %v", parsed.Values(), err)
		}
		if input, err := DecryptInput(parsed, key); err == nil && string(input["A"]) != "value" {
			t.Errorf("%q opens as %q", item, input)
		}
	})
}
