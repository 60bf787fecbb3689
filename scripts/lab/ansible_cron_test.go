//go:build lab && linux

package lab_test

import (
	"testing"

	"fleet/scripts/lab"
)

// The probe starts Debian's cron as after a boot, and prints what the case's job has written.
func TestAnsibleCron(t *testing.T) {
	const (
		ours     = "name: NAME, schedule: '@reboot', "
		theirs   = "name: NAME, cron_file: fleet-NAME, special_time: reboot, "
		asRoot   = theirs + "user: root, "
		existing = `printf '#Ansible: NAME\n@reboot root echo old >/tmp/job\n' >/etc/cron.d/fleet-NAME`

		// cron starts all jobs together. They have ended once it has no children after the marker job.
		probe = `rm -f /run/crond.reboot /tmp/job /tmp/started
			echo '@reboot root sleep 1; touch /tmp/started' >/etc/cron.d/marker
			/usr/sbin/cron -f & cron=$!
			until [ -e /tmp/started ] && ! pgrep -P $cron -r R,S,D >/dev/null; do kill -0 $cron || break; sleep 0.1; done
			kill $cron; wait $cron 2>/dev/null
			cat /tmp/job 2>/dev/null || echo nothing`
	)
	install := func(h *lab.Host) {
		h.RunIn(lab.Input{Stdin: downloadDebs(t, "cron")}, "sh", "-ec", `cd /tmp; tar x; dpkg-deb -x cron_*.deb cron
			cp -r cron/etc/pam.d /etc; cp cron/usr/sbin/cron /usr/sbin; cp cron/usr/bin/crontab /usr/bin
			mkdir -p /etc/cron.d /var/spool/cron/crontabs`).OK()

		// fleet requires a running cron. With a /run of its own, this one does not keep the probe's from starting.
		h.Sh("systemd-run unshare --mount sh -c 'mount -t tmpfs none /run && exec /usr/sbin/cron -f'").OK()
	}

	ansibleSuite{
		action: "fleet:cron", module: "cron", prepare: install, reset: "rm -f /etc/cron.d/*", probe: probe,
		cases: []ansibleCase{
			{name: "user", fleet: ours + "user: daemon, command: id -un >/tmp/job", ansible: theirs + "user: daemon, job: id -un >/tmp/job", want: "daemon"},
			{name: "update", setup: existing, fleet: ours + "command: echo new >/tmp/job", ansible: asRoot + "job: echo new >/tmp/job", want: "new"},
			{name: "absent", setup: existing, fleet: "name: NAME, state: absent", ansible: asRoot + "state: absent", want: "nothing"},
			{
				name: "percent", fleet: ours + "environment: [A=a b], command: echo $A 5% >/tmp/job", ansible: asRoot + "job: echo a b 5% >/tmp/job",
				want: "a b 5%", differs: "Ansible does not escape %, so cron cuts the command",
			},
			{
				name: "unknown user", fleet: ours + "user: nowhere, command: id", ansible: theirs + "user: nowhere, job: id",
				fails: "nowhere", want: "nothing", differs: "Ansible writes a job that never runs",
			},
			{
				name: "no cron", setup: "mv /usr/sbin/cron /tmp/moved", fleet: ours + "command: id", ansible: asRoot + "job: id",
				probe: "ls /etc/cron.d | wc -l", fails: "cron is not installed", want: "0", differs: "Ansible writes a job that never runs",
			},
		},
	}.run(t)
}
