package process

import (
	"fmt"
	"strings"
	"testing"
)

func TestOutputLimits(t *testing.T) {
	for c, want := range map[Capture]string{{4, 4, true}: "abcd false 1234 false", {3, 2, false}: "abc true 12 true", {0, 2, true}: " true 34 true"} {
		var log strings.Builder
		out, errs, exit, err := Output(t.Context(), Spec{Args: []string{"/bin/sh", "-c", "printf abcd; printf 1234 >&2; exit 3"}, Stdout: &log}, c)
		if got := fmt.Sprint(out, out.Truncated, errs, errs.Truncated, &log, exit.Code, err); got != want+" abcd 3 <nil>" {
			t.Errorf("%+v: got %s, want %s abcd 3 <nil>", c, got, want)
		}
	}
}
