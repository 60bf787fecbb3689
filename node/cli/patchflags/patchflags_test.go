package patchflags

import (
	"flag"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/lib/testcheck"
)

func TestEmptyFlagsAreReportedInOrder(t *testing.T) {
	flags := flag.NewFlagSet("install", flag.ContinueOnError)
	flags.Var(cli.NewStringSlice(), "like", "")
	flags.Var(cli.NewStringSlice(), "via", "")
	testcheck.NoError(t, flags.Parse([]string{"--like=", "--via="}))

	for range 200 {
		_, err := ReadOptions(cli.NewContext(cli.NewApp(), flags, nil))
		if err == nil || err.Error() != "--like is empty" {
			t.Fatalf("got %v, want the error for --like", err)
		}
	}
}
