package agentcmd

import (
	"flag"
	"io"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/rollout"
)

func TestUpgradeSummaryOfOneHost(t *testing.T) {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.String("output", cmdenv.FormTable, "")
	c := cli.NewContext(nil, flags, nil)
	upgrade := &rollout.Upgrade{Done: []rollout.UpgradedHost{{Name: "web1"}}, Away: []rollout.UpgradedHost{{Name: "web2"}}}

	var out strings.Builder
	env := &cmdenv.Env{Out: &out, Err: io.Discard}
	if err := reportUpgrade(env, c, upgradeResult{Upgrade: upgrade}, "1.2.3", nil); err == nil {
		t.Error("the upgrade succeeded although a host is offline")
	}
	if want := "1 host runs 1.2.3, 1 offline\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
