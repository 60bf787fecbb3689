package patchcmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
)

func TestScanProgressNamesSlowHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		env := &cmdenv.Env{Err: &stderr, ErrTTY: true, Now: time.Now}
		set := &patching.Set{Hosts: map[fleet.NodeID]*patching.Host{
			"fast": {Name: "web1"},
			"slow": {Name: "web2"},
			"off":  {Name: "web3", Reason: "the host is offline"},
		}}

		stop := showScanProgress(t.Context(), env, set)
		time.Sleep(1500 * time.Millisecond)
		set.Scanned(set.Hosts["fast"])
		time.Sleep(time.Minute)
		stop()

		for _, want := range []string{
			"0/2 hosts  1s  waiting for web[1-2]\r",
			"1/2 hosts  1m0s  waiting for web2\r",
			"if a mirror does not respond",
		} {
			if strings.Count(stderr.String(), want) != 1 {
				t.Errorf("want %q once in %q", want, stderr.String())
			}
		}
	})
}
