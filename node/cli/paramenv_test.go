package cli

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
)

// A shell that evaluates the output of "param env" gets every value byte for byte.
func TestParamEnvIsExact(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	pieces := []string{
		"'", `"`, `\`, `\n`, "$", "$(true)", "`", "!", "#", "~", "*", "=", ";", " ", "\t", "\n", "\r", "\x01", "\x1b[0m", "\x7f", "a", "é", "\u00a0", "\u202e", "\ufeff", "😀",
	}
	random := rand.New(rand.NewPCG(1, 2))
	put, script, want := []string{"param", "put"}, `eval "$1"; printf '%s\000'`, ""
	for i := range 50 {
		value := ""
		for range 1 + random.IntN(12) {
			value += pieces[random.IntN(len(pieces))]
		}
		put = append(put, fmt.Sprintf("/app/v%d=%s", i, value))
		script += fmt.Sprintf(` "$V%d"`, i)
		want += value + "\x00"
	}
	if code := w.run(t, put...); code != cmdenv.ExitDone {
		t.Fatalf("put: exit %d: %s", code, w.stderr.String())
	}
	if code := w.run(t, "param", "env", "/app"); code != cmdenv.ExitDone {
		t.Fatalf("env: exit %d: %s", code, w.stderr.String())
	}
	for _, shell := range []string{"sh", "bash", "zsh"} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				t.Skip(err)
			}
			got, err := exec.Command(shell, "-c", script, shell, strings.TrimSuffix(w.stdout.String(), "\n")).Output()
			if err != nil || string(got) != want {
				t.Errorf("%v\ngot  %q\nwant %q", err, got, want)
			}
		})
	}
}
