package sleep

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestBackoffDoublesUpToMax(t *testing.T) {
	b := Backoff{First: time.Second, Max: 5 * time.Second}

	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.After(math.MaxInt)}
	b.Reset()
	got = append(got, b.Next())

	want := []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 5 * time.Second, 5 * time.Second, time.Second}
	if !slices.Equal(got, want) {
		t.Errorf("got the pauses %v, want %v", got, want)
	}
}
