package sessioncmd

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
)

func TestEscapeSequences(t *testing.T) {
	for typed, want := range map[string]string{"a~.": "a~.", "~~.": "~.", "~~~.": "~~.", "\r~/x": "\r~/x", "~": "~", "~\r~.": "~\r quit", "a\n~.b": "a\n quit"} {
		quit := ""
		sent, err := io.ReadAll(watchEscapes(t.Context(), iotest.OneByteReader(strings.NewReader(typed)), func(error) { quit = " quit" }))
		if got := string(sent) + quit; got != want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", typed, got, err, want)
		}
	}
}

func TestEscapeWhileInputIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, abort := context.WithCancelCause(t.Context())
		defer abort(nil)
		watchEscapes(ctx, strings.NewReader(strings.Repeat("x", 4<<20)+"\r~."), abort) // nothing reads the result
		synctest.Wait()
		if err := context.Cause(ctx); !errors.Is(err, errEscaped) {
			t.Errorf("got %v, want %v", err, errEscaped)
		}
	})
}

func FuzzEscapeFilter(f *testing.F) {
	f.Add("~~a\r~b\n~.")
	f.Fuzz(func(t *testing.T, typed string) {
		_, quit := new(escapeFilter).next([]byte(typed))
		if want := strings.Contains("\n"+typed, "\n~.") || strings.Contains(typed, "\r~."); quit != want {
			t.Errorf("%q: quit is %t", typed, quit)
		}
	})
}
