//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestOutageMail switches off two of three voters, including the leader. Then the third restarts alone.
func TestOutageMail(t *testing.T) {
	t.Parallel()
	lab.Require(t, "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 4})
	l.Found(3)
	h := l.Hosts()
	h[3].Start("/usr/bin/python3", "-m", "aiosmtpd", "-n", "-l", "0.0.0.0:25", "-c", "aiosmtpd.handlers.Mailbox", "/root/mail")
	h[0].Sh("fleet notify put ops --on failure --mail-to ops@example.org --mail-from fleet@example.org --smtp smtp+insecure://" + h[3].Address() + ":25").OK()
	h[0].Fleet("notify", "ls", "--connect", h[2].Address()).OK().Has("ops")
	awaitMail := func(text string) {
		t.Helper()
		began := time.Now()
		l.Wait("mail with "+text, 2*time.Minute, func() bool {
			time.Sleep(time.Second)
			return strings.Contains(h[3].Sh(readMail).Stdout, text)
		})
		t.Logf("after %.0f s:\n%s", time.Since(began).Seconds(), h[3].Sh(readMail+"; rm /root/mail/new/*").OK().Stdout)
	}
	h[0].PowerOff()
	h[1].PowerOff()
	awaitMail("Outage, as seen by voter host3")

	h[2].Kill()
	h[2].StartAgent()
	awaitMail("Outage, as seen by voter host3")

	h[0].Boot()
	h[0].StartAgent()
	awaitMail("The outage that voter host3 saw")
}

// TestAlertsArriveOrFail has a mail relay on one of three voters only, and another on a fourth host.
// The test of the first fails. The second gets a last message when its notification's owner is removed.
func TestAlertsArriveOrFail(t *testing.T) {
	t.Parallel()
	lab.Require(t, "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 4})
	l.Found(3)
	h := l.Hosts()
	for _, relay := range []*lab.Host{h[0], h[3]} {
		relay.Start("/usr/bin/python3", "-m", "aiosmtpd", "-n", "-l", "0.0.0.0:25", "-c", "aiosmtpd.handlers.Mailbox", "/root/mail")
		l.Wait("the relay", time.Minute, func() bool { return relay.Sh("bash -c ': </dev/tcp/127.0.0.1/25' && echo up").Stdout != "" })
	}
	const mail = " --on failure --mail-to ops@example.org --mail-from fleet@example.org --smtp "

	h[0].Sh("fleet notify put local" + mail + "smtp://localhost").OK()
	h[0].Fleet("notify", "test", "local").Want(1).Has("only host1 sent the event")
	h[0].Sh(readMail).OK().Has("This is a test of notification local")

	h[0].Sh("fleet operator add robot --service --may Read").OK()
	h[0].Sh("fleet notify put ops --owner robot" + mail + "smtp+insecure://" + h[3].Address()).OK()
	h[0].Fleet("notify", "test", "ops").OK()
	h[0].Sh("fleet operator rm robot --yes").OK()
	l.Wait("the last message", time.Minute, func() bool {
		time.Sleep(time.Second)
		return strings.Contains(h[3].Sh(readMail).Stdout, "Notification ops has stopped")
	})
}
