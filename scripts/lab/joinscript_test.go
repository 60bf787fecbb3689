//go:build lab && linux

package lab_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// withoutEd25519 limits curl as the FIPS crypto policy does.
const withoutEd25519 = `openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = policy
[policy]
Groups = secp256r1:secp384r1
SignatureAlgorithms = ECDSA+SHA256:ECDSA+SHA384:rsa_pss_rsae_sha256
`

// TestJoinScript uses one script on hosts without the binary, while the fleet fails and is upgraded.
func TestJoinScript(t *testing.T) {
	lab.Require(t, "curl")
	l := lab.New(t, lab.Options{Hosts: 3, Names: []string{"ctl1", "web1", "web2"}, Systemd: true, Disk: 512 << 20})
	ctl1, web1, web2 := l.Host("ctl1"), l.Host("web1"), l.Host("web2")
	web1.Sh("rm /usr/local/bin/fleet").OK()
	web2.Sh("rm /usr/local/bin/fleet").OK()

	ctl1.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	script := ctl1.Fleet("activation", "create", "--script", "--limit", "2", "--label", "role=web").OK().Stdout
	revoked := ctl1.Fleet("activation", "create", "--script", "--binary", "/usr/bin/fleet").OK()

	t.Log("a revoked script downloads nothing")
	ctl1.Fleet("activation", "rm", regexp.MustCompile(`[0-9a-f-]{36}`).FindString(revoked.Stderr)).OK()
	const noPauses = "sleep() { :; }\n"
	web1.RunIn(lab.Input{Stdin: noPauses + revoked.Stdout}, "sh").Want(1).Has("was revoked")
	web1.Sh("ls /usr/bin/fleet*").Want(2)

	t.Log("the voter is down when web1 first runs the script")
	ctl1.Sh("systemctl stop fleet").OK()
	web1.WriteFile("/run/user-data", script)
	firstBoot := web1.Start("sh", "-c", "sh /run/user-data && rm /run/user-data && echo script succeeded")
	firstBoot.WaitLog("retrying")
	ctl1.Sh("systemctl start fleet").OK()
	firstBoot.WaitLog("script succeeded")
	ctl1.Fleet("run", "--label", "role=web", "--", "hostname").OK().Has("web1")

	token := regexp.MustCompile(`fleet1_[^']+`).FindString(script)
	if strings.Contains(firstBoot.Log()+web1.Sh("journalctl").OK().Stdout, token) {
		t.Error("a log has the token")
	}
	web1.RunIn(lab.Input{Stdin: token}, "grep", "-rlFf", "-", "/var/lib/fleet", "/tmp", "/root").Want(1)

	t.Log("after an upgrade, the voter sends its previous binary")
	ctl1.Sh("cp /usr/bin/fleet /root/next && printf x >>/root/next").OK()
	ctl1.RunIn(lab.Input{Limit: 5 * time.Minute}, "fleet", "upgrade", "--file", "/root/next", "--exclude", "web1", "--yes").OK()
	web1.Sh("systemctl stop fleet").OK()
	web2.WriteFile("/root/openssl.cnf", withoutEd25519)
	piped := lab.Input{Stdin: script, Limit: 2 * time.Minute, Env: []string{"OPENSSL_CONF=/root/openssl.cnf"}}
	web2.RunIn(piped, "sh", "-s", "--", "--enroll-only").OK()

	t.Log("the voter relays a binary that it does not have, and a repeated script finishes the join")
	ctl1.Sh("rm /usr/bin/fleet.previous").OK()
	web1.Sh("systemctl start fleet").OK()
	web2.Sh("rm /usr/bin/fleet").OK()
	web2.RunIn(piped, "sh").OK()
	ctl1.Fleet("run", "web2", "--", "hostname").OK().Has("web2")
}
