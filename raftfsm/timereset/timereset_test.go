package timereset

import (
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

const (
	base = int64(1767225600_000000000)
	hour = int64(time.Hour)
)

func signedExample(tb testing.TB, edit func(*Reset)) ([]byte, []fleet.PublicKey) {
	root, err := identity.GenerateKey()
	testcheck.NoError(tb, err)
	r := &Reset{Epoch: 7, Base: base, From: base + 3*hour, Was: []int64{base + hour, base + 2*hour}}
	edit(r)
	signed, err := r.Sign(tb.Context(), root)
	testcheck.NoError(tb, err)
	return signed, []fleet.PublicKey{root.Public()}
}

// A statement whose stamps are out of order would reorder the state, even if the root key signed it.
func TestParseRejectsDisorder(t *testing.T) {
	for name, edit := range map[string]func(*Reset){
		"descending":       func(r *Reset) { slices.Reverse(r.Was) },
		"repeated":         func(r *Reset) { r.Was[1] = r.Was[0] },
		"before the base":  func(r *Reset) { r.Was[0] = base },
		"after fleet time": func(r *Reset) { r.Was[1] = r.From + 1 },
		"forward":          func(r *Reset) { r.Was, r.From = nil, base-hour },
	} {
		if _, err := Parse(signedExample(t, edit)); err == nil {
			t.Errorf("%s: the statement was accepted, want an error", name)
		}
	}
}

// Whatever parses must restamp each listed stamp in a way that Original undoes.
func FuzzParse(f *testing.F) {
	signed, roots := signedExample(f, func(*Reset) {})
	_, err := Parse(signed, roots)
	testcheck.NoError(f, err)
	f.Add(signed)

	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := Parse(b, roots)
		if err != nil {
			return
		}
		for _, stamp := range r.Was {
			if got := (List{r}).Original(r.Restamp(stamp)); got != stamp {
				t.Errorf("stamp %d came back as %d", stamp, got)
			}
		}
	})
}
