//go:build lab && linux

package lab_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
	"fleet/scripts/upgrade"
)

// disaster is a fleet of services with three voters. Every machine has the root key, the backup
// key and a credential, and the desk is an empty machine.
type disaster struct{ *patches }

const (
	withRoot = " --root-key " + lab.RootKey + " --yes"
	restore  = "fleet backup restore /media/acme.backup --identity /media/backup.key"

	firstDayKey = "/media/first-day.key" // on host1: the root key before it signed any change
)

func newDisaster(t *testing.T, hosts int, clocks bool) *disaster {
	t.Helper()
	names := []string{"desk"}
	for i := range hosts {
		names = append(names, fmt.Sprint("host", i+1))
	}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Clocks: clocks, Disk: 2 << 30})
	d := &disaster{&patches{t: t, lab: l, desk: l.Hosts()[0], hosts: l.Hosts()[1:]}}
	d.on(1, 0, "fleet init --name acme --root-key "+lab.RootKey+" && fleet activation create --limit 20 --token-file "+lab.Token)
	d.on(1, 0, "cp -p "+lab.RootKey+" "+firstDayKey)
	d.share(1, lab.Token)
	d.each(d.hosts[1:], func(h *lab.Host) { h.Fleet("join", "--token-file", lab.Token).OK() })
	d.on(1, 0, "fleet quorum add host2 host3"+withRoot+" && fleet node ls && fleet backup keygen /media/backup.key >/media/backup.pub")
	d.share(1, credential, lab.RootKey, "/media/backup.key", "/media/backup.pub")
	return d
}

// host returns a host by its number, or the desk for 0.
func (d *disaster) host(n int) *lab.Host { return d.lab.Hosts()[n] }

func (d *disaster) on(n, code int, line string) lab.Result {
	d.t.Helper()
	r := d.host(n).RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-c", line)
	d.t.Logf("%s# %s\n%s%s", d.host(n).Name(), line, r.Stderr, r.Stdout)
	return r.Want(code)
}

func (d *disaster) share(from int, paths ...string) {
	for _, h := range d.lab.Hosts() {
		for _, path := range paths {
			if h != d.host(from) {
				d.host(from).CopyTo(h, path)
			}
		}
	}
}

func (d *disaster) backUp(flags string) {
	d.t.Helper()
	d.on(1, 0, "fleet backup create /media/acme.backup --recipients-file /media/backup.pub"+flags)
	d.share(1, "/media/acme.backup")
}

func (d *disaster) service(verb string, hosts ...int) {
	var all []*lab.Host
	for _, n := range hosts {
		all = append(all, d.host(n))
	}
	d.each(all, func(h *lab.Host) { h.Run("systemctl", verb, "fleet").OK() })
}

// reaches waits until a command succeeds on some hosts.
func (d *disaster) reaches(from int, hosts string) {
	d.t.Helper()
	d.until(d.host(from), "fleet run '"+hosts+"' --yes -- true && echo reached", "reached\n")
}

// downgrade makes a host run release 0.3.0, as its agent and its client.
func (d *disaster) downgrade(n int) {
	d.t.Helper()
	d.downgradeTo(n, "0.3.0")
}

func (d *disaster) downgradeTo(n int, release string) {
	d.t.Helper()
	content, err := os.ReadFile(upgrade.Binary(d.t, release))
	if err != nil {
		d.t.Fatal(err)
	}
	d.host(n).WriteFile("/root/old", string(content))
	d.on(n, 0, `agent=$(readlink /proc/$(systemctl show -P MainPID fleet)/exe); systemctl stop fleet &&
		install /root/old $agent && install /root/old /usr/local/bin/fleet && systemctl start fleet`)
	d.host(n).WaitReady()
}

// TestRecoveryOneFleet loses all voters, restores, and lets them return.
func TestRecoveryOneFleet(t *testing.T) {
	t.Parallel()
	d := newDisaster(t, 5, false)
	for range 3 { // the lost fleet must be in a later term than the restored one
		d.lab.WaitLeader(d.host(1), nil, time.Minute).Run("systemctl", "restart", "fleet").OK()
		d.reaches(1, "host[1-5]")
	}
	time.Sleep(65 * time.Second) // until the leader has recorded the voters' progress
	d.backUp("")
	d.service("stop", 1, 2, 3, 4)
	d.on(4, 0, restore+withRoot+" && systemctl start fleet")

	// The desk host is unaware of the restore. Any write acknowledged to it must be durable.
	d.service("start", 1, 2, 3)
	var written []string
	for i := range 20 {
		if name := fmt.Sprint("/after/", i); d.host(i%2*4).Fleet("param", "put", name, "x", "--timeout", "3s").Code == 0 {
			written = append(written, name)
		}
		time.Sleep(500 * time.Millisecond)
	}
	for n := 1; n <= 3; n++ {
		d.until(d.host(n), "fleet status -o json", "Fenced")
	}
	d.reaches(4, "host[1-5]")
	if t.Logf("%d writes were acknowledged", len(written)); len(written) < 10 {
		t.Error("too few writes were acknowledged")
	}
	d.on(4, 0, "fleet quorum add host2 host3"+withRoot)
	verify := func() {
		for _, name := range written {
			if d.host(4).Fleet("param", "get", name).Code != 0 {
				t.Errorf("the acknowledged write of %s is lost", name)
			}
		}
	}
	verify()
	for i, n := range []int{3, 2, 4, 3, 2, 4} {
		d.service("restart", n)
		d.reaches(4, "host[1-5]")
		time.Sleep(4 * time.Second) // give a restarted voter time to check its store against the other voters
		d.host(n).WaitReady()
		d.on(n, 0, "fleet status --check")
		written = append(written, fmt.Sprint("/restarted/", i))
		d.on(0, 0, "fleet param put "+written[len(written)-1]+" x")
	}
	verify()
}

// TestRecoveryPaused restores an earlier association and secret.
func TestRecoveryPaused(t *testing.T) {
	t.Parallel()
	d := newDisaster(t, 7, false)
	set := func(name, value string) string { // with rate(), a scheduled run could fall into the test
		return fmt.Sprintf("fleet state put %s --node 'host[4-6]' --schedule 'cron(0 0 1 1 ? 2090)' --yes -- 'echo %s | tee -a /root/%[1]s.log >/etc/%[1]s'", name, value)
	}
	const secret = " | fleet param put /app/password --secret"
	d.on(1, 0, set("motd", "old")+" && "+set("app", "old")+" && echo old"+secret+" && fleet param grant /app/ --all && fleet operator add mallory --admin --new /root/m")
	d.backUp(" --with-audit")
	d.on(1, 0, set("motd", "new")+" && "+set("app", "new")+" && echo new"+secret+" && fleet operator rm mallory --yes && fleet node rm host7 --yes")
	const state = "cat /root/motd.log /root/app.log; fleet param exec /app -- printenv PASSWORD"
	unchanged := func() {
		for n := 4; n <= 6; n++ {
			d.on(n, 0, "export HOME=/none; "+state).Has("^old\nnew\nold\nnew\nnew\n$")
		}
	}
	unchanged()
	before := d.on(1, 0, "fleet audit export /root/a.jsonl >&2; grep -c . /root/a.jsonl").Stdout
	d.until(d.host(4), restore+" --dry-run", "host7 +BACK")
	d.service("stop", 1, 2, 3)

	d.on(4, 0, restore+" --dry-run"+withRoot).Has("operator +mallory +has access").Has("secret +/app/password +version 1").Has("association +motd +version 1")
	d.service("stop", 4)
	term := d.host(4).Terminal()
	term.Type(restore + " --root-key " + lab.RootKey)
	term.Wait(`answer "p"`, time.Minute)
	term.Type("p")
	term.Wait("last +fleet backup resume", time.Minute)
	term.Close()
	d.on(4, 0, "fleet agent --service")
	d.service("start", 1, 2, 3)
	d.reaches(4, "host[1-6]")
	d.on(4, 0, "fleet quorum add host2 host3"+withRoot)
	d.service("restart", 4, 5, 6)
	d.reaches(4, "host[1-6]")
	d.on(4, 0, "fleet status").Has("automation is paused")
	d.on(4, 0, set("app", "again")+"; true").Has("automation is paused")
	d.on(4, 0, "echo granted | fleet param put /late/key --secret && fleet param grant /late/ --all")
	d.on(5, 0, "HOME=/none fleet param exec /late -- printenv KEY").Has("granted")
	d.on(4, 0, "fleet param grant rm /late/")
	d.until(d.host(5), "HOME=/none fleet param exec /late -- true || echo denied", "(?m)^denied")
	time.Sleep(20 * time.Second)
	unchanged()

	d.on(4, 0, "fleet backup resume --yes").Has(`motd +host\[4-6\] +goes from version 2 to 1`).Has(`/app/password .* from version 2 to 1`)
	for n := 4; n <= 6; n++ { // app was never rolled back
		d.until(d.host(n), "export HOME=/none; "+state, "^old\nnew\nold\nold\nnew\nagain\nold\n$")
	}
	d.on(4, 0, "fleet audit ls --action RestoreBackup,ResumeAutomation -o json").Has(`"Target":"/media/acme.backup".*"Account":"root".*"Epoch":\d{10}`).Has("ResumeAutomation")
	d.until(d.host(4), "fleet audit verify", `(?s)(intact +1-.*){3}`)
	d.on(4, 0, "fleet audit export /root/a.jsonl && fleet audit verify /root/a.jsonl").Has(`Seq 1-`).Has(`epoch +\d{10}`)
	if _, after, _ := strings.Cut(d.host(4).ReadFile("/root/a.jsonl"), "RestoreBackup"); strings.Count(after, "\n") != len(regexp.MustCompile(`"Epoch":\d{10},`).FindAllString(after, -1)) {
		t.Errorf("some of the lines that reuse the numbers up to %s lack the epoch:\n%s", before, after)
	}
}

// TestRecoveryEmptyMachine restores a scheduled backup on a machine with nothing but the binary,
// at another address. All hosts are off, and neither the backup nor the read-only root key knows
// that the fleet was recovered in between. host5 runs the last release.
func TestRecoveryEmptyMachine(t *testing.T) {
	t.Parallel()
	d := newDisaster(t, 5, false)
	d.downgradeTo(5, upgrade.Last)
	const withSafeCopy = " --root-key /media/safe/acme.key --yes"
	d.host(1).CopyTo(d.host(0), firstDayKey)
	d.on(0, 0, "mkdir /media/safe && mount -t tmpfs safe /media/safe && install -m 600 "+firstDayKey+" /media/safe/acme.key && mount -o remount,ro /media/safe")

	d.on(1, 0, "fleet run 'host[1-3]' --yes -- install -d -m 700 /root/backups && echo hush | fleet param put /before --secret")
	d.on(1, 0, "fleet status").Has("no scheduled backup can be restored on an empty machine")
	d.on(1, 0, "fleet backup schedule put nightly --with-keys --directory /root/backups --recipients-file /media/backup.pub")
	d.until(d.host(1), "cp /root/backups/*.backup /media/acme.backup && echo copied", "copied\n")
	d.on(1, 1, "fleet status -o json | grep NoBackupWithKeys")
	d.share(1, "/media/acme.backup")

	d.service("stop", 1, 2, 3)
	d.on(1, 0, "fleet quorum recover"+withRoot)
	d.service("start", 1, 2, 3)
	d.reaches(1, "host[1-5]")
	d.on(1, 0, "fleet quorum add host2 host3"+withRoot)
	d.reaches(1, "host[1-5]")

	d.service("stop", 1, 2, 3, 4, 5)
	d.on(0, 0, restore+" --pause-automation"+withSafeCopy).Has("(?m)^start  fleet agent --service$").Has("read-only file system")
	d.on(0, 0, "fleet agent --service && systemctl is-enabled fleet")
	d.on(0, 0, "rm -r /root/.config/fleet; fleet operator add ada --new /root/ada --admin --root-key /media/safe/acme.key && fleet login --key-file /root/ada")
	d.on(0, 0, "fleet param put /after kept")

	// Everything returns, including the original host1. Follow its advice.
	d.service("start", 1, 2, 3, 4, 5)
	d.until(d.host(1), "fleet status", "(?s)another machine now votes as host1.*fleet uninstall --purge")
	purged := d.on(1, 0, "fleet uninstall --purge --yes").Has("keep it registered")
	if strings.Contains(purged.Stderr, "node rm") {
		t.Error("uninstall suggests removing the restored voter")
	}

	d.reaches(0, "host[1-5]")
	d.on(0, 0, "fleet quorum add host2 host4"+withSafeCopy)
	d.reaches(5, "host[1-5]")
	d.on(0, 0, "fleet param get /before && fleet param get /after").Has("hush\n+kept")

	// The copy of the root key that signed the lost epochs still works too.
	d.host(1).CopyTo(d.host(0), lab.RootKey)
	d.on(0, 0, "fleet ca rotate"+withRoot)
}

// TestRecoveryRotatedKey rotates twice while host5 is off. host6 runs 0.3.0, which cannot
// accept a new root key, but must still accept its upgrade.
func TestRecoveryRotatedKey(t *testing.T) {
	t.Parallel()
	d := newDisaster(t, 6, false)
	d.downgrade(6)
	d.on(1, 0, "echo hush | fleet param put /app/password --secret")
	d.backUp(" --with-keys")
	d.host(5).PowerOff()
	shell := d.host(4).Start("fleet", "exec", "host4", "--root-key", lab.RootKey, "--", "sh", "-c", "echo opened; sleep 1000")
	shell.WaitLog("opened\n")
	load := d.host(2).Start("sh", "-c", "while fleet run 'host[1-4]' --yes -- true; do echo passed; done")
	load.WaitLog("passed")
	d.on(1, 0, "fleet root-key rotate --new-root-key /media/2.key"+withRoot)
	d.on(1, 0, "fleet root-key rotate --root-key /media/2.key --new-root-key /media/3.key --yes")
	d.lab.Wait("the old key's session to end", time.Minute, func() bool { return !shell.Running() })
	d.until(d.host(1), "fleet status", "still accept the original one: host6")
	if !load.Running() {
		t.Errorf("a command failed during the rotation:\n%s", load.Log())
	}
	load.Stop()

	// host6 adopts the new root key once it is upgraded.
	d.on(1, 1, "fleet quorum renew --root-key /media/3.key").Has("would cut off .*: host6")
	d.on(1, 0, "fleet upgrade --file /usr/local/bin/fleet --yes")
	d.until(d.host(1), "fleet quorum renew --root-key /media/3.key && echo renewed", "renewed\n")

	d.host(5).Boot()
	d.share(1, "/media/2.key", "/media/3.key")
	d.reaches(1, "host[1-6]")
	const replaced = "this root key has been replaced"
	for _, key := range []string{lab.RootKey, "/media/2.key"} {
		for _, line := range []string{"exec host5 --root-key %s -- true", "exec host6 --root-key %s -- true", "quorum replace host3 host4 --yes --root-key %s", "operator add eve --new /root/eve --admin --root-key %s"} {
			d.on(1, 0, "! fleet "+fmt.Sprintf(line, key)).Has(replaced)
		}
		d.on(0, 4, restore+" --force --yes --root-key "+key).Has(replaced)
		d.on(4, 4, restore+" --force --yes --root-key "+key).Has(replaced)
	}
	d.on(1, 0, "fleet exec host5 --root-key /media/3.key -- true")
	d.on(0, 0, "! fleet join --token-file "+lab.Token).Has("not for the fleet's current root key")
	d.on(0, 0, "fleet activation create --token-file /root/new && fleet join --token-file /root/new")

	d.service("stop", 1, 2, 3, 4)
	d.on(4, 0, restore+" --root-key /media/3.key --yes && fleet agent --service")
	d.reaches(4, "host[4-6]")
	d.on(4, 0, "fleet quorum add host5 host6 --root-key /media/3.key --yes && fleet param get /app/password").Has("hush")
}

// TestRecoveryLostKey replaces the root key, and restores an earlier backup with the new one.
func TestRecoveryLostKey(t *testing.T) {
	t.Parallel()
	d := newDisaster(t, 4, true)
	d.on(1, 0, "echo hush | fleet param put /app/password --secret")
	d.backUp("")
	const replace = "fleet root-key replace --new-root-key /media/2.key --yes"
	confirm := "fleet root-key confirm " + strings.TrimSpace(d.on(4, 1, replace).Stdout)
	var passed time.Duration
	wait := func() {
		passed += 73 * time.Hour
		d.each(d.lab.Hosts(), func(h *lab.Host) { h.SkewClock(passed) })
		d.reaches(4, "host[1-4]")
	}
	d.on(4, 1, confirm).Has("not a voter")
	d.on(3, 4, "runuser -u nobody -- "+confirm)
	d.on(1, 0, confirm)
	d.on(2, 0, confirm)
	d.until(d.host(4), "HOME=/none fleet status", "declared lost")
	wait()
	d.on(4, 1, replace).Has("host3 has not confirmed")
	d.on(3, 0, confirm)
	d.on(4, 1, replace).Has("host3 waits until")
	d.on(4, 0, "fleet root-key status && fleet root-key veto --root-key "+lab.RootKey)
	wait()
	d.on(4, 1, replace).Has("host1 has not confirmed")

	for n := 1; n <= 3; n++ {
		d.on(n, 0, confirm+" && systemctl restart fleet")
		d.host(n).WaitReady()
	}
	wait()
	d.on(4, 0, replace)
	d.until(d.host(4), "fleet exec host4 --root-key "+lab.RootKey+" -- true", "has been replaced")
	d.service("stop", 1, 2, 3, 4)
	d.on(4, 0, restore+" --root-key /media/2.key --yes && fleet agent --service && fleet param get /app/password").Has("hush")
}
