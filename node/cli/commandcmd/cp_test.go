package commandcmd

import (
	"flag"
	"io"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/copying"
)

func TestCopyWarnsOfAlteredData(t *testing.T) {
	var stderr strings.Builder
	env, set := &cmdenv.Env{Out: io.Discard, Err: &stderr, Getenv: func(string) string { return "" }}, flag.NewFlagSet("cp", flag.ContinueOnError)
	set.String("output", cmdenv.FormTable, "")
	set.Bool("quiet", true, "")
	r := &copying.Result{Hosts: []*copying.Host{{Name: "web2", Status: copying.Copied, Corrupt: []string{"web1"}}}}
	err := printCopy(env, cli.NewContext(nil, set, nil), &copying.Copy{}, r, 0)
	if want := "warning: web1 had altered data, which web2 rejected; check that host\n"; err != nil || stderr.String() != want {
		t.Errorf("got %q and %v, want %q", &stderr, err, want)
	}
}

func TestCutRemote(t *testing.T) {
	for arg, want := range map[string]string{
		"web1:/a:b": "web1", "web[1-9/2]:/a": "web[1-9/2]", "@./hosts:/a": "@./hosts", ":/a": "", "./a:b": "local", "/log/12:00": "local", "a": "local",
	} {
		if set, _, remote := cutRemote(arg); remote == (want == "local") || remote && set != want {
			t.Errorf("%q: got %q and remote=%v, want %q", arg, set, remote, want)
		}
	}
}

func FuzzByteRate(f *testing.F) {
	for text, want := range map[string]int64{"500k": 500 << 10, " 1.5 MiB/s": 3 << 19, "1GB": 1 << 30, "10Mb": 0, "1000": 0, "-1M": 0} {
		if got, err := parseByteRate(text); got != want || (err == nil) != (want > 0) {
			f.Errorf("%q: got %d and %v, want %d", text, got, err, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, _ := parseByteRate(text); n != 0 && (n < 1<<10 || n > 1<<40) {
			t.Errorf("%q: %d is out of range", text, n)
		}
	})
}
