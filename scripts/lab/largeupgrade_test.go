//go:build lab && linux

package lab_test

import (
	"os"
	"testing"
	"time"

	"fleet/scripts/lab"
	"fleet/scripts/upgrade"
)

// TestLargeUpgrade takes a fleet from the previous release, which rejects a binary of
// 300 MiB, to this tree and then to that binary. Hosts 1 to 3 are voters.
func TestLargeUpgrade(t *testing.T) {
	t.Parallel()
	lab.Require(t)
	old := upgrade.Binary(t, "0.2.0")
	l := lab.New(t, lab.Options{Hosts: 4, Systemd: true, Disk: 1 << 30, Binary: old})
	first := l.Hosts()[0]
	first.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	first.Fleet("activation", "create", "--limit", "3", "--token-file", lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		first.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}
	first.Fleet("quorum", "add", "host2", "host3", "--root-key", lab.RootKey, "--yes").OK()
	binary, err := os.ReadFile(lab.Build(t, false))
	check(t, err)
	first.WriteFile("/root/small", string(binary))
	first.Sh("cp /usr/bin/fleet old && chmod 755 small && cp small large && truncate -s 300M large").OK()
	upgrade := func(file string, args ...string) lab.Result {
		t.Helper()
		return first.RunIn(lab.Input{Limit: 5 * time.Minute}, append([]string{"./small", "upgrade", "--yes", "--canary", "host4", "--file", file}, args...)...)
	}
	const rejects = " runs a release that accepts binaries of at most 64 MiB"

	upgrade("large").Has("a voter" + rejects)
	first.Sh("cp small /usr/bin/next && mv /usr/bin/next /usr/bin/fleet && systemctl restart fleet").OK()
	l.Wait("host1 to run this tree", time.Minute, func() bool { return versions(first)["host1"] == "lab" })
	upgrade("large", "--connect", first.Address()).Has("a voter" + rejects) // host1 accepts the binary, but the voter that stores the second copy does not
	upgrade("small", "--connect", first.Address()).OK()

	// Downgrade the fleet. The voters reject the old release, because it can no
	// longer read their Raft log.
	upgrade("old", "--healthy-within", "20s").Has("host4 +ok")
	before := peakMemory(t, first)
	upgrade("large", "--connect", first.Address()).Want(2).Has("host4 .*this host" + rejects)
	if grown := peakMemory(t, first) - before; grown > 64<<20 {
		t.Errorf("the voter's peak memory grew by %d bytes during the upload", grown)
	}
	upgrade("small").OK()
	upgrade("large").OK()
	for _, h := range l.Hosts() {
		h.Sh("stat -Lc %s /proc/$(systemctl show -P MainPID fleet)/exe").Has("^314572800\n")
	}
}
