package automation

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// caUntil returns a CA certificate that expires at end.
func caUntil(t *testing.T, end time.Time) string {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	testcheck.NoError(t, err)
	template := &x509.Certificate{NotAfter: end, IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	testcheck.NoError(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// Nobody touches a fleet for 14 months. Each end is announced by an event two weeks ahead, or
// halfway through a shorter life.
func TestFourteenMonthsAlone(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withStandingWork(t, func(f *standingFleet) {
		start := f.Now()
		in := func(days time.Duration) time.Time { return start.Add(days * sim.Day) }
		f.lease("short", 8*sim.Day)
		f.lease("long", 90*sim.Day)
		_, public := f.newKey()
		f.Call("CreateActivation", map[string]any{"PublicKey": public, "ExpirationDate": in(29).Unix()}, nil)
		f.keepWindow(in(120).Format(time.DateOnly))
		f.keep(fleet.FreezeType, "holidays", fleet.Freeze{
			Periods: []fleet.FreezePeriod{{From: in(140), Until: in(141)}, {From: in(149), Until: in(150)}},
		})
		f.keep(fleet.NotificationType, "private", fleet.Notification{
			CA: caUntil(t, in(200)), Webhook: &unusedWebhook, Proxy: unusedProxy,
		})
		f.account("archiver", "archive", 250*sim.Day)
		f.account("svc", "team", 300*sim.Day)
		ends := map[string]int{ // days, by the start of the message
			"lease short expires":                        8,
			"activation ":                                29,
			"lease long expires":                         90,
			"window window runs for the last time":       120,
			"freeze holidays":                            150,
			"the CA certificate of notification private": 200,
			"operator archiver expires":                  250,
			"backup schedule backup stops":               250,
			"operator svc expires":                       300,
			"association association stops":              300,
			"runbook runbook stops":                      300,
			"grant /app stops":                           300,
			"notification notification stops":            300,
		}

		// Look every six days, and note the first day on which an event announces each end.
		announced, seen := map[string]int{}, []fleet.Warning{}
		for day := 4; day <= 14*31; day += 6 {
			since := f.Now()
			f.JumpTo(in(time.Duration(day)).Add(time.Hour))
			time.Sleep(16 * time.Second)

			now := f.Nodes["n1"].LocalStatus().Warnings
			hasNew := slices.ContainsFunc(now, func(w fleet.Warning) bool {
				return !slices.ContainsFunc(seen, func(old fleet.Warning) bool { return old.Code == w.Code && old.Subject == w.Subject })
			})
			seen = now
			if !hasNew {
				continue
			}

			time.Sleep(2 * time.Minute) // until the leader reports it
			for _, e := range f.Events(fleet.ListEventsRequest{Since: fleet.InstantOf(since.UnixNano()), On: []string{"failure"}}) {
				for what := range ends {
					if strings.HasPrefix(e.Text("message"), what) && announced[what] == 0 {
						announced[what] = day
					}
				}
			}
		}

		for _, what := range slices.Sorted(maps.Keys(ends)) {
			ahead := ends[what] - announced[what]
			t.Logf("%s: %d days before day %d", what, ahead, ends[what])
			if want := min(14, ends[what]/2); announced[what] == 0 || ahead < want {
				t.Errorf("%s: announced on day %d (0 is never), want at least %d days before day %d", what, announced[what], want, ends[what])
			}
		}
	})
}
