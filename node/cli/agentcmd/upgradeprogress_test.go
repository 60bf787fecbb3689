package agentcmd

import (
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/rollout"
)

func TestUpgradeNamesAnOfflineHostOnce(t *testing.T) {
	var stderr strings.Builder
	env := new(cmdenv.Env)
	env.Err = &stderr
	env.Getenv = func(string) string { return "" }
	p := &upgradeProgress{env: env}
	p.sent("hosts", []rollout.Host{{ID: "1", Name: "web1"}, {ID: "2", Name: "web2"}}, "command")
	p.finished(&rollout.UpgradedHost{InstanceId: "1", Name: "web1", Status: "Success"})

	p.reportOffline("1")
	p.reportOffline("2")
	p.reportOffline("2")
	if got := stderr.String(); strings.Count(got, "is offline") != 1 || !strings.Contains(got, "web2  is offline") {
		t.Errorf("want one line about web2, got:\n%s", got)
	}
}
