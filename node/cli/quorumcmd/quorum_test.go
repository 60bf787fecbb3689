package quorumcmd

import (
	"flag"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestQuorumTable(t *testing.T) {
	quorum := &fleet.DescribeQuorumResult{Threshold: 2, Members: []fleet.QuorumMember{
		{Name: "a", Reachable: true, AppliedIndex: 20, Fingerprint: "key-a"},
		{Name: "b", Reachable: true, AppliedIndex: 17, Fingerprint: "key-b"},
		{Name: "c", Fingerprint: "key-c"},
	}}
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.String("output", cmdenv.FormTable, "")

	for _, tt := range []struct {
		command       string
		shown, hidden []string
	}{
		{"add", []string{"ONLINE"}, []string{"APPLIED", "key-a"}},
		{"ls", []string{"APPLIED", " 17 ", "up to date", "3 changes behind", "unknown", "key-a"}, nil},
	} {
		var out strings.Builder
		c := cli.NewContext(nil, flags, nil)
		c.Command = &cli.Command{Name: tt.command}
		testcheck.NoError(t, showQuorum(&cmdenv.Env{Out: &out, Err: &out}, c, quorum))

		for _, text := range tt.shown {
			if !strings.Contains(out.String(), text) {
				t.Errorf("%s lacks %q:\n%s", tt.command, text, &out)
			}
		}
		for _, text := range tt.hidden {
			if strings.Contains(out.String(), text) {
				t.Errorf("%s shows %q:\n%s", tt.command, text, &out)
			}
		}
	}
}
