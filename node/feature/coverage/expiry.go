package coverage

// This file warns before work stops because time has passed: a credential, an owner's access, a
// schedule or a certificate ends. Times of type int64 are Unix nanoseconds.

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"sort"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/node/spec/window"
)

const (
	lead           = 21 * 24 * time.Hour // how long before its end something is announced
	shortLife      = 25 * time.Hour      // a credential for one job or one day is meant to expire
	expiredFor     = 3 * 24 * time.Hour  // how long the warning about an expired credential stays
	minLifeForLead = 14 * 24 * time.Hour // the end of a shorter life is announced halfway through
)

func (s *Survey) now() time.Time { return time.Unix(0, s.in.Time) }

// expiresSoon reports whether it is time to warn about something that is valid from start until end.
// start is 0 if it is unknown.
func expiresSoon(now, start, end int64) bool {
	if life := end - start; life < int64(minLifeForLead) {
		return now >= end-life/2
	}
	return now >= end-int64(lead)
}

// checkExpiry warns about a credential that was issued at start, and marks it as stopped once it
// has expired.
func (s *Survey) checkExpiry(w *Work, start int64) {
	if s.in.Stamp >= w.Until {
		w.Stopped = "it has expired"
	}
	if life := w.Until - start; life <= int64(shortLife) {
		return
	}

	switch {
	case w.Stopped != "":
		w.warn(warning.Expired.With(w.Noun, w.Name, timeText(w.Until), w.remedy))
	case expiresSoon(s.in.Stamp, start, w.Until):
		w.warn(warning.Expiring.With(w.Noun, w.Name, timeText(w.Until), w.remedy))
	}
}

// checkOwner warns about an owner who expires soon, or before the next run, which can be zero.
func (s *Survey) checkOwner(w *Work, next time.Time) {
	if w.Stopped != "" || w.Until == 0 {
		return
	}
	if expiresSoon(s.in.Stamp, 0, w.Until) || next.After(time.Unix(0, w.Until)) {
		w.warn(warning.OwnerExpiring.With(w.Noun, w.Name, timeText(w.Until), w.Owner, w.remedy))
	}
}

// isOneTime reports whether a schedule is an at(...) expression, unlike cron(...) and rate(...).
func isOneTime(schedule string) bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(schedule)), "at")
}

// checkSchedule sets w.next, and warns about a recurring schedule whose last run is near. If that
// run is past, it also marks the work as stopped.
func (s *Survey) checkSchedule(w *Work, schedule string, calendar *window.Calendar) {
	w.next = calendar.Next(s.now()) // zero if there are no more runs

	recurs := strings.TrimSpace(schedule) != "" && !isOneTime(schedule)
	if !recurs || w.Stopped != "" {
		return
	}
	if later := calendar.Next(s.now().Add(lead)); !later.IsZero() {
		return // the end is not near
	}

	if w.next.IsZero() {
		w.Stopped = "its schedule has ended"
		w.warn(warning.ScheduleEnded.With(w.Noun, w.Name, w.Command))
		return
	}
	last := finalRun(calendar, s.now())
	w.warn(warning.ScheduleEnding.With(w.Noun, w.Name, timeText(last.UnixNano()), w.Command))
}

// finalRun returns the last run of a calendar that ends between now and now+lead. It does a binary
// search for the first second after which there is no run.
func finalRun(calendar *window.Calendar, now time.Time) time.Time {
	runAfter := func(seconds int) time.Time { return calendar.Next(now.Add(time.Duration(seconds) * time.Second)) }
	end := sort.Search(int(lead.Seconds()), func(seconds int) bool { return runAfter(seconds).IsZero() })
	return runAfter(end - 1)
}

// checkCron is checkSchedule for work without an end date. Its cron() expression can still name a year.
func (s *Survey) checkCron(w *Work, schedule, zone string, stored int64) {
	calendar, err := window.CalendarOf(&fleet.Window{Schedule: schedule, ScheduleTimezone: zone}, time.Unix(0, stored))
	if err == nil { // "boot" and "once" have none
		s.checkSchedule(w, schedule, calendar)
	}
}

// checkCA warns about a PEM bundle in which a certificate is about to expire, or all have expired.
func (s *Survey) checkCA(w *Work, bundle string) {
	ends := expiries(bundle)
	for i, end := range ends {
		expired := !end.After(s.now())
		if expired && i < len(ends)-1 {
			continue // a later certificate may have replaced it
		}
		if end.Sub(s.now()) < lead {
			w.warn(warning.TrustedCAExpiring.With(w.Noun, w.Name, timeText(end.UnixNano())))
			return
		}
	}
}

// checkClientCert warns if any certificate of a PEM chain is about to expire, or has expired.
func (s *Survey) checkClientCert(w *Work, chain string) {
	if ends := expiries(chain); len(ends) > 0 && ends[0].Sub(s.now()) < lead {
		w.warn(warning.ClientCertExpiring.With(w.Noun, w.Name, timeText(ends[0].UnixNano())))
	}
}

// expiries returns when the certificates of a PEM bundle expire, earliest first.
func expiries(bundle string) (ends []time.Time) {
	for block, rest := pem.Decode([]byte(bundle)); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			ends = append(ends, c.NotAfter)
		}
	}
	slices.SortFunc(ends, time.Time.Compare)
	return ends
}
