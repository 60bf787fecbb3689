//go:build lab && linux

package lab_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestEmergencyAccess opens sessions during an outage and reviews them afterwards,
// together with ordinary sessions that ended in different ways.
func TestEmergencyAccess(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 5})
	h := l.Hosts()
	first, web, laptop := h[0], h[3], h[4]
	auditor := regexp.MustCompile(`age1\w+`).FindString(first.Fleet("backup", "keygen", "/root/auditor.key").OK().Stdout)
	web.WriteFile("/etc/fleet/fleet.yaml", "sessions:\n  auditors: "+auditor+"\n  recording: required\n")
	l.Found(3)
	first.CopyTo(laptop, lab.RootKey)
	laptop.Kill()
	laptop.Sh("rm -rf /var/lib/fleet/*").OK()

	start := func(host *lab.Host) *lab.Proc {
		agent := host.StartAgent()
		l.Wait("the agent of "+host.Name(), time.Minute, func() bool { _, err := host.Status(); return err == nil })
		return agent
	}
	listed := func(pattern string, flags ...string) (id string) {
		t.Helper()
		row := regexp.MustCompile(`(?m)^(\w{8}) .*` + pattern)
		l.Wait("a session that matches "+pattern, 2*time.Minute, func() bool {
			if m := row.FindStringSubmatch(first.Fleet(append([]string{"session", "ls"}, flags...)...).Stdout); m != nil {
				id = m[1]
			}
			return id != ""
		})
		return id
	}
	replay := func(id string) lab.Result {
		return first.Fleet("session", "replay", id, "--identity", "/root/auditor.key", "--speed", "0").OK()
	}
	source := regexp.QuoteMeta(laptop.Address()) + `:\d+`

	first.Start("fleet", "exec", web.Name(), "--reason", "crash", "--", "sleep", "600")
	listed(`crash .* open +\S+ +yes$`)
	web.Kill()
	for _, voter := range h[:3] {
		voter.Kill()
	}
	agent := start(web)

	term := laptop.Terminal()
	defer term.Close()
	term.Type("fleet shell " + web.Name() + " --root-key " + lab.RootKey + " --reason outage; echo status $?")
	term.Wait(`emergency session \S+ on mi-\w+ (?s:.*)`+web.Name()+`:~# ?$`, time.Minute)
	term.Type("echo repaired $((6*7)); exit 7")
	term.Wait(`status 7`, time.Minute)
	agent.WaitLog(`emergency session opened.*root-key.*account=root`)
	agent.WaitLog(`emergency session closed.*code=7`)
	web.Fleet("status").Has(`root key: 1 \(1 open or not yet reported\)`)
	agent.Stop()
	agent = start(web)

	web.FillDisk("/var/lib/fleet")
	laptop.Fleet("exec", web.Address(), "--root-key", lab.RootKey, "--reason", "disk", "--", "echo", "admitted").OK().Has(`admitted`)
	agent.WaitLog(`continues without recording`)
	web.FreeDisk("/var/lib/fleet")

	// One voter is not a quorum, but it accepts emergency sessions.
	start(first)
	laptop.Fleet("exec", first.Address()+":7790", "--root-key", lab.RootKey, "--", "hostname").OK()
	start(h[1])
	id := listed(`\(root-key\) .* Emergency +outage +shell.* 7 +closed +\S+ +yes$`, "--emergency")

	// A recording without a command or a summary, as an earlier release leaves it.
	const archived = "6d5f1bb4-0000-4000-8000-000000000001"
	l.Wait("the recording to be delivered", 2*time.Minute, func() bool { return strings.Contains(web.Fleet("status").Stderr, "(0 open") })
	kept := strings.TrimSpace(first.Sh("ls /var/lib/fleet/recordings/" + id + "*").OK().Stdout)
	first.Run("cp", kept, "/root/"+archived).OK()
	first.CopyTo(h[2], "/root/"+archived)
	h[2].Sh("mkdir -p /var/lib/fleet/recordings && cd /var/lib/fleet/recordings && mv /root/" + archived + " . && touch -d '100 days ago' " + archived).OK()
	start(h[2])

	listed(`Emergency +disk +exec echo admitted +0 +closed +` + source + ` +partial$`)
	listed(` unknown +\w+ +crash .* unknown +agent-crashed +\S+ +partial$`)
	first.Fleet("session", "show", id).OK().Has(`status +Emergency`)
	replay(id).Has(`repaired 42`)
	l.Wait("the warning", time.Minute, func() bool {
		return regexp.MustCompile(`root key opened emergency sessions on .*` + web.Name()).MatchString(first.Fleet("status").Stdout)
	})

	// The source of a relayed session is the client, not the voter.
	first.Fleet("operator", "add", "kim", "--new", "/root/kim", "--may", "StartSession").OK()
	first.CopyTo(laptop, "/root/kim")
	l.Cut(laptop, web)
	laptop.Start("fleet", "exec", web.Name(), "--credential", "/root/kim", "--", "sh", "-c", "echo from $SSH_CONNECTION; exec sleep 600").
		WaitLog(`from ` + regexp.QuoteMeta(laptop.Address()) + ` `)
	agent.WaitLog(`session opened.*session=\S+ operator=kim account=root source=` + source)
	first.Fleet("operator", "rm", "kim", "--yes").OK()
	listed(` revoked +`+source+` +yes$`, "--operator", "kim")
	agent.WaitLog(`session closed.*operator=kim.*ending=revoked`)

	replay(listed(` unknown +Archived `, "--until", "90d")).Has(`repaired 42`)
	t.Logf("fleet session ls\n%s", first.Fleet("session", "ls").OK().Stdout)
}
