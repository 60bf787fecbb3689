//go:build lab && linux

package lab_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

var update = testcheck.Update // rewrites docs/operate/failures.md

const failuresPage = "../../docs/operate/failures.md"

// TestFailuresPage runs a new user's first commands, including common mistakes, on eight hosts
// with systemd. The transcript must match docs/operate/failures.md. After a change, regenerate that
// page with -update and review it.
func TestFailuresPage(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux")
	l := lab.New(t, lab.Options{Hosts: 8, Systemd: true, Disk: 320 << 20})
	h := l.Hosts()
	p := &page{t: t, l: l}
	host1 := h[0]

	p.text(`# What failures look like`,
		`This drill sets up eight Linux hosts without ssh, and shows how fleet handles common mistakes, a full disk, a network
partition and the loss of its leader. To fix a problem that you have now, see [Troubleshooting](troubleshooting.md).

The prompt shows the host on which you type each command, as root. The output comes from a real run, with IDs, fingerprints,
times and other values that vary replaced by examples.`,
		`## Create a fleet`,
		"You need hosts with systemd and the binary in `/usr/local/bin` (see [Installation](../start/install.md)). Create the fleet on the first\n"+
			"host, then create an activation, whose token lets six more hosts join:")
	host1.Sh("mkdir -p /media/usb").OK()
	p.run(host1, "fleet init --name acme --root-key /media/usb/acme.key", 0)
	p.run(host1, "systemctl is-active fleet", 0)
	p.run(host1, "fleet activation create --limit 6 --label env=prod --token-file t", 0)

	p.text("Copy the token file to the other hosts, for example with `scp`, and join:")
	for _, x := range h[1:7] {
		host1.CopyTo(x, "/root/t")
	}
	p.run(h[1], "fleet join --token-file t", 0)
	p.text(`You can also paste the token at a prompt, which does not echo it:`)
	term := h[2].Terminal()
	term.Type("fleet join")
	term.Wait("Token: *$", time.Minute)
	term.Type(strings.TrimSpace(host1.ReadFile("/root/t")))
	p.screen(term.Wait(`(?s)node .*host3#$`, time.Minute))
	term.Close()
	p.text(`Join host4 to host7 in the same way, then list the hosts:`)
	for _, x := range h[3:7] {
		x.Fleet("join", "--token-file", "t").OK()
	}
	l.Wait("the quorum to know how each host is reached", time.Minute, func() bool {
		return strings.Count(host1.Fleet("node", "ls").Stdout, "  direct  ") == 7
	})
	p.run(host1, "fleet node ls", 0)

	p.text(`## Add two voters`,
		"So far host1 is the only voter. With three voters, the fleet keeps working when one of them fails. Adding voters requires\n"+
			"the root key. Before you confirm, compare each fingerprint with the one that `fleet status` shows on that host.")
	for _, x := range h[:3] {
		l.Wait(x.Name()+" to be told how it is reached", time.Minute, func() bool {
			return strings.Contains(x.Fleet("status").Stdout, x.Address()+":7790  direct\n")
		})
	}
	p.run(h[1], "fleet status", 0)
	term = host1.Terminal()
	term.Type("fleet quorum add host2 host3 --root-key /media/usb/acme.key")
	term.Wait(`\[y/N\]`, time.Minute)
	term.Type("y")
	p.screen(term.Wait(`(?s)required to authorize a command.*host1#$`, time.Minute))
	p.run(host1, "fleet status", 0)

	p.text(`## Run commands`,
		`Select all hosts, or select by label or by name. Hosts with identical output are grouped. The last three examples fail:
the command exits with an error, no hosts are selected, and host4 has no operator credential.`)
	p.run(host1, "fleet run --all -- uname -r", 0)
	p.run(host1, "fleet run --label env=prod -- uname -s", 0)
	p.run(host1, "fleet run --node 'host[2-4]' -- 'test -e /etc/backup || { echo no backup; exit 3; }'", 2)
	p.run(host1, "fleet run -- uname", 64)
	p.run(h[3], "fleet run --all -- uname", 4)

	p.text(`## When a host cannot join`, `The token was truncated when it was copied:`)
	host8 := h[7]
	host8.WriteFile("/root/t", host1.ReadFile("/root/t")[:40]+"\n")
	p.run(host8, "fleet join --token-file t", 64)
	p.text(`The activation has reached its limit of six hosts:`)
	host1.CopyTo(host8, "/root/t")
	p.run(host8, "fleet join --token-file t", 1)
	p.text(`The token is valid, but a firewall on host1 blocks port 7790:`)
	host1.Sh("rm t").OK()
	p.run(host1, "fleet activation create --address 10.77.0.1:7790 --token-file t", 0)
	host1.CopyTo(host8, "/root/t")
	host1.ClosePort(7790)
	p.run(host8, "fleet join --token-file t", 3)
	p.text(`Once you open the port on host1, host8 can join and run commands, even though its own firewall drops all inbound connections:`)
	host1.OpenFirewall()
	host8.DropInbound()
	p.run(host8, "fleet join --token-file t", 0)
	p.run(host1, "fleet run --node host8 -- hostname", 0)

	p.text(`## When a disk is full`, "A host records each command on disk before it starts it. Here host5 has no space left in `/var/lib/fleet`, so it uses\n"+
		"a reserve. That is enough for short scripts, sessions and collecting files.")
	h[4].FillDisk("/var/lib/fleet")
	p.run(host1, "fleet run host5 -- df --output=pcent /var/lib/fleet", 0)
	h[4].FreeDisk("/var/lib/fleet")

	p.text(`## When the network is partitioned`, `A switch fails. The voter host3 and the agent host7 can reach each other, but no other host:`)
	l.Split([]*lab.Host{h[2], h[6]}, []*lab.Host{h[0], h[1], h[3], h[4], h[5], h[7]})
	l.Wait("host3 to notice", time.Minute, func() bool {
		s, err := h[2].Status()
		return err == nil && !s.QuorumReachable
	})
	p.run(h[2], "fleet status", 3)
	p.text(`One voter of three is not a quorum, so you cannot run commands from host3, even with an operator credential:`)
	host1.CopyTo(h[2], credential)
	p.run(h[2], "fleet run --all -- uname -s", 3)
	p.text(`The side with two voters keeps working:`)
	p.run(host1, "fleet run --node 'host[1-2,4-6,8]' -- uname -s", 0)
	p.text(`When the network is repaired, all hosts respond again:`)
	l.Heal()
	h[2].WaitReady()
	h[6].WaitReady()
	p.run(host1, "fleet run --all -- uname -s", 0)

	p.text(`## When the leader fails`, `The leader, host1, loses power. The other two voters elect a new leader, in this example host2. With a copy of your
credential on host2, you can continue from there:`)
	host1.CopyTo(h[1], credential)
	host1.PowerOff()
	start := time.Now()
	leader := l.WaitLeader(h[1], host1, time.Minute)
	t.Logf("another leader after %v", time.Since(start))
	p.swap = leader == h[2]
	p.run(h[1], "fleet quorum ls", 0)
	p.run(h[1], "fleet run --node 'host[2-8]' -- uname -s", 0)
	p.text(`When host1 boots, its service starts and it rejoins as a follower:`)
	host1.Boot()
	host1.WaitReady()
	p.run(host1, "fleet run --all -- uname -s", 0)
	p.text(`## Next steps`, `- [Running commands](../run/commands.md)
- [Shell sessions](../run/sessions.md), [inventory](../observe/inventory.md) and [patching](../patch/patching.md)
- [Production checklist](../start/production.md)`)
	p.done()
}

// page builds the content of docs/operate/failures.md.
type page struct {
	t      *testing.T
	l      *lab.Lab
	b      strings.Builder
	fenced bool
	swap   bool // host3 won the election, and the page says host2
}

// text writes paragraphs.
func (p *page) text(paragraphs ...string) {
	if p.fenced {
		p.b.WriteString("```\n\n")
		p.fenced = false
	}
	for i, s := range paragraphs {
		if i > 0 || p.b.Len() > 0 && !strings.HasSuffix(p.b.String(), "\n\n") {
			p.b.WriteString("\n")
		}
		p.b.WriteString(s + "\n")
	}
}

func (p *page) fence() {
	if !p.fenced {
		p.b.WriteString("\n```console\n")
		p.fenced = true
	}
}

// run runs a command line on a host and records its output without colors.
func (p *page) run(h *lab.Host, line string, code int) string {
	p.t.Helper()
	start := time.Now()
	r := h.RunIn(lab.Input{Limit: 3 * time.Minute}, "bash", "-c", "exec 2>&1; "+line)
	p.t.Logf("%s# %s\n%s(exit code %d, %v)", h.Name(), line, r.Stdout, r.Code, time.Since(start).Round(time.Millisecond))
	if r.Code != code {
		p.t.Errorf("%s# %s: exit code %d, want %d", h.Name(), line, r.Code, code)
	}
	p.fence()
	out := r.Stdout
	if p.swap {
		out = swapRoles(out)
	}
	fmt.Fprintf(&p.b, "%s# %s\n%s", h.Name(), line, tidy(out))
	if code != 0 {
		fmt.Fprintf(&p.b, "(exit code %d)\n", code)
	}
	return r.Stdout
}

// screen records a terminal's content, without the final prompt.
func (p *page) screen(text string) {
	p.t.Log(text)
	p.fence()
	if i := strings.LastIndex(text, "\n"); i >= 0 {
		text = text[:i+1]
	}
	p.b.WriteString(tidy(text))
}

func (p *page) done() {
	p.t.Helper()
	p.text()
	got := number(p.b.String())
	if *update {
		if p.t.Failed() {
			p.t.Fatal("docs/operate/failures.md is not rewritten from a failed run")
		}
		if err := os.WriteFile(failuresPage, []byte(got), 0o644); err != nil {
			p.t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(failuresPage)
	if err != nil {
		p.t.Fatal(err)
	}
	if got != string(want) {
		p.t.Errorf("docs/operate/failures.md differs from the transcript; run with -update if the change is intended.\n%s", difference(got))
	}
}

var replaced = []struct {
	what *regexp.Regexp
	by   string
}{
	{regexp.MustCompile(`\d+(\.\d+)?m?s ago`), "1.0s ago"},
	{regexp.MustCompile(`WARNING +this host's clock is not synchronized.*\n.*\n`), ""}, // depends on the machine
	{regexp.MustCompile(`ready after [\d.]+m?s`), "ready after 1.0s"},
	{regexp.MustCompile(`(?m)( of \d+), [\d.]+m?s$`), "$1, 0.5s"},
	{regexp.MustCompile(`(?m)^(gossip +)\d+ online`), "${1}7 online"},
	{regexp.MustCompile(`(?m)^(disk +)[\d.]+ \w+ of 1 GiB used, [\d.]+ MiB free`), "${1}1 MiB of 1 GiB used, 300 MiB free"},
	{regexp.MustCompile(`(?m)^(commands +tracked by ).*`), "${1}cgroup v2 (limits: processes, memory, CPU)"},
	{regexp.MustCompile(`(  (yes) +)\d+(  +up to date)`), "${1}20$3"}, // index applied
	{regexp.MustCompile(`\b20\d\d-\d\d-\d\d \d\d:\d\d:\d\d UTC`), "2026-01-02 03:04:05 UTC"},
	{regexp.MustCompile(`\b[0-9a-f]{32}\b`), "0123456789abcdef0123456789abcdef"},
}

// numbered lists the values that are replaced by sequence numbers, so that equal values stay equal.
var numbered = []struct {
	what *regexp.Regexp
	by   string
}{
	{regexp.MustCompile(`\bmi-[0-9a-f]{17}\b`), "mi-%017x"},
	{regexp.MustCompile(`\b[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}\b`), "00000000-0000-4000-8000-%012x"},
	{regexp.MustCompile(`\b([0-9a-f]{4}-){7}[0-9a-f]{4}\b`), "0000-0000-0000-0000-0000-0000-0000-%04x"},
}

// tidy normalizes the values in one command's output that vary between runs.
func tidy(s string) string {
	for _, r := range replaced {
		s = r.what.ReplaceAllString(s, r.by)
	}
	if release, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		s = strings.ReplaceAll(s, strings.TrimSpace(string(release)), "6.1.0-28-amd64")
	}
	return align(s)
}

// number replaces the values in numbered consistently across the page.
func number(s string) string {
	for _, r := range numbered {
		seen := map[string]string{}
		s = r.what.ReplaceAllStringFunc(s, func(id string) string {
			if seen[id] == "" {
				seen[id] = fmt.Sprintf(r.by, len(seen)+1)
			}
			return seen[id]
		})
	}
	return s
}

var gap = regexp.MustCompile(` {2,}`)

// align realigns tables after replacements have changed column widths.
func align(s string) string {
	lines := strings.Split(s, "\n")
	for i := 0; i < len(lines); {
		cells := gap.Split(lines[i], -1)
		end := i + 1
		for end < len(lines) && len(gap.Split(lines[end], -1)) == len(cells) {
			end++
		}
		if len(cells) >= 5 && end-i > 1 {
			width := make([]int, len(cells))
			for _, line := range lines[i:end] {
				for c, cell := range gap.Split(line, -1) {
					width[c] = max(width[c], len(cell))
				}
			}
			for j, line := range lines[i:end] {
				var b strings.Builder
				for c, cell := range gap.Split(line, -1) {
					fmt.Fprintf(&b, "%-*s  ", width[c], cell)
				}
				lines[i+j] = strings.TrimRight(b.String(), " ")
			}
		}
		i = end
	}
	return strings.Join(lines, "\n")
}

// swapRoles exchanges the roles of host2 and host3 in the table of voters.
func swapRoles(s string) string {
	lines := strings.Split(s, "\n")
	for i, line := range lines {
		switch {
		case strings.HasPrefix(line, "host2 "):
			lines[i] = strings.Replace(line, "voter ", "leader", 1)
		case strings.HasPrefix(line, "host3 "):
			lines[i] = strings.Replace(line, "leader", "voter ", 1)
		}
	}
	return strings.Join(lines, "\n")
}

// difference returns a diff of the stored page and the transcript.
func difference(got string) string {
	cmd := exec.Command("diff", "-u", failuresPage, "-")
	cmd.Stdin = strings.NewReader(got)
	out, _ := cmd.CombinedOutput() // diff fails when there is a difference
	return string(out)
}
