//go:build lab && linux

package lab_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// copyResult is what "fleet cp -o json" prints.
type copyResult struct {
	Sent  int64
	Hosts []struct {
		Name, Status, Reason string
		From                 map[string]int64
	}
}

// parseCopy decodes a result, in which each host's "NAME STATUS REASON" must match an
// expression of want, in order.
func parseCopy(t testing.TB, output string, want ...string) (r copyResult) {
	t.Helper()
	if err := json.Unmarshal([]byte(output), &r); err != nil || len(r.Hosts) != len(want) {
		t.Fatalf("want %d hosts: %v\n%s", len(want), err, output)
	}
	for i, h := range r.Hosts {
		if !regexp.MustCompile(want[i]).MatchString(h.Name + " " + h.Status + " " + h.Reason) {
			t.Fatalf("%s does not match %q:\n%s", h.Name, want[i], output)
		}
	}
	return r
}

// readInt runs a shell command that prints an integer.
func readInt(t testing.TB, h *lab.Host, command string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(strings.TrimSpace(h.Sh(command).OK().Stdout), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// peakMemory is the highest resident memory of a host's agent, in bytes.
func peakMemory(t testing.TB, h *lab.Host) int64 {
	t.Helper()
	return readInt(t, h, `awk '/^VmHWM/ {print $2}' /proc/$(pgrep -ox fleet)/status`) << 10
}

// randomFile writes a file and returns its checksum.
func randomFile(h *lab.Host, path string, size int64) string {
	return h.Sh(fmt.Sprintf("head -c %d /dev/urandom | tee %s | sha256sum", size, path)).OK().Stdout
}

func checkSums(sum, path string, hosts ...*lab.Host) {
	for _, h := range hosts {
		h.Sh("sha256sum <" + path).OK().Has(sum)
	}
}

// TestCopy copies from the only voter to four hosts, of which web1 is the first relay.
// web4 is outbound-only.
func TestCopy(t *testing.T) {
	t.Parallel()
	const size = 24 << 20
	l := lab.New(t, lab.Options{Hosts: 5, Families: lab.IPv4Only, Names: []string{"desk", "web1", "web2", "web3", "web4"}})
	l.Host("web4").DropInbound()
	l.Found(1)
	desk, web := l.Hosts()[0], l.Hosts()[1:]
	allCopied := []string{"web1 copied", "web2 copied", "web3 copied", "web4 copied"}
	const cp = "fleet cp -o json source 'web[1-4]:/srv/file'"

	var sum string
	scenario := func(name string, run func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			l.In(t)
			sum = randomFile(desk, "source", size)
			for _, h := range web {
				h.Sh("rm -f /srv/.fleet-partial-*; echo old >/srv/file").OK()
			}
			run(t)
		})
	}
	intact := func(hosts ...*lab.Host) {
		for _, h := range hosts {
			h.Run("cat", "/srv/file").Has("^old\n$")
		}
	}
	// interrupt calls fault when every host has a third of the file, and returns the
	// client. Until then a quota drops large packets after half of the file, so
	// the copy cannot finish first, however slow the test is.
	interrupt := func(t *testing.T, fault func(client *lab.Proc)) *lab.Proc {
		desk.RunIn(lab.Input{Stdin: fmt.Sprintf(`table inet hold {
			chain output { type filter hook output priority 0; ip daddr %s meta length > 1400 quota over %d bytes drop; }
		}`+"\n", web[0].Address(), size/2)}, "nft", "-f", "-").OK()
		// The bandwidth limit gives the client time to connect to every host before the fault. A host
		// that it has not reached would wait 30 s for the client.
		client := desk.Start("sh", "-c", "exec "+cp+" --bwlimit 8M >result")
		for _, h := range web {
			l.Wait("a third of the file on "+h.Name(), time.Minute, func() bool { return readInt(t, h, "du -sB1 /srv | cut -f1") >= size/3 })
		}
		fault(client)
		desk.Sh("nft delete table inet hold").OK()
		return client
	}
	output := func(client *lab.Proc) string {
		l.Wait("the client to exit", 3*time.Minute, func() bool { return !client.Running() })
		return desk.ReadFile("result")
	}

	scenario("owner and mode", func(t *testing.T) {
		const command = cp + " --owner daemon:adm --mode 0640"
		parseCopy(t, desk.Sh(command).OK().Stdout, allCopied...)
		checkSums(sum, "/srv/file", web...)
		for _, h := range web {
			h.Sh("stat -c '%U:%G %a' /srv/file; ls -A /srv").Has("^daemon:adm 640\nfile\n$")
		}
		parseCopy(t, desk.Sh(command).OK().Stdout, "unchanged", "unchanged", "unchanged", "unchanged")
	})
	scenario("client killed", func(t *testing.T) {
		output(interrupt(t, func(client *lab.Proc) { client.Signal(syscall.SIGKILL) }))
		intact(web...)
		if r := parseCopy(t, desk.Sh(cp).OK().Stdout, allCopied...); r.Sent == 0 || r.Sent > size*3/4 {
			t.Errorf("the client sent %d of %d bytes to resume", r.Sent, size)
		}
		checkSums(sum, "/srv/file", web...)
	})
	scenario("source changes", func(t *testing.T) {
		const changed = "failed .*changed"
		client := interrupt(t, func(*lab.Proc) {
			desk.Sh(fmt.Sprintf("printf modified | dd of=source bs=1 seek=%d conv=notrunc", size-8)).OK()
		})
		parseCopy(t, output(client), changed, changed, changed, changed)
		intact(web...)
	})
	scenario("full disk on a relay", func(t *testing.T) {
		web[0].Sh("mount -t tmpfs -o size=4m tmpfs /srv && echo old >/srv/file").OK()
		defer web[0].Run("umount", "-l", "/srv")
		parseCopy(t, desk.Sh(cp).Want(2).Stdout, "web1 failed .*(space|full)", "copied", "copied", "copied")
		intact(web[0])
		checkSums(sum, "/srv/file", web[1:]...)
	})
	scenario("two sites", func(t *testing.T) {
		sites := map[string]string{"web1": "east", "web2": "west", "web3": "east", "web4": "west"}
		for name, site := range sites {
			desk.Fleet("node", "label", name, "site="+site).OK()
		}
		defer desk.Fleet("node", "label", "web[1-4]", "site-")
		entered := map[string]int64{}
		for _, h := range parseCopy(t, desk.Sh(cp).OK().Stdout, allCopied...).Hosts {
			for from, n := range h.From {
				if sites[from] != sites[h.Name] {
					entered[sites[h.Name]] += n
				}
			}
		}
		if entered["east"] != size || entered["west"] != size {
			t.Errorf("bytes that entered each site: %v, want %d", entered, size)
		}
		checkSums(sum, "/srv/file", web...)
	})
	scenario("collect", func(t *testing.T) {
		sums := map[string]string{}
		for _, h := range web[:3] {
			sums[h.Name()] = randomFile(h, "/srv/log", 3<<20)
		}
		parseCopy(t, desk.Sh("fleet cp -o json 'web[1-4]:/srv/log' logs").Want(2).Stdout, "copied", "copied", "copied", "web4 failed .*log")
		for name, sum := range sums {
			checkSums(sum, "logs/"+name+"/log", desk)
		}
	})
	scenario("relay killed", func(t *testing.T) {
		client := interrupt(t, func(*lab.Proc) { web[0].Kill() })
		for _, h := range web[1:] {
			l.Wait("the file on "+h.Name(), 2*time.Minute, func() bool { return h.Sh("sha256sum </srv/file").Stdout == sum })
		}
		intact(web[0])
		web[0].StartAgent() // the host resumes the copy, unless it is already considered offline
		parseCopy(t, output(client), "web1 (copied|failed .*offline)", "copied", "copied", "copied")
	})
}
