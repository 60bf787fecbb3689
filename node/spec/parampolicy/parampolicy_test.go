package parampolicy

import (
	"testing"
	"time"
)

func TestEarliestExpiryApplies(t *testing.T) {
	var list List
	for _, at := range []string{"9999-01-01T00:00:00Z", "never", "2030-01-01T02:00:00+02:00", "2031-01-01T00:00:00Z"} {
		list = append(list, Policy{Type: Expiration, Text: `{"Attributes":{"Timestamp":"` + at + `"}}`})
	}

	want := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
	if got, expires := list.Expiry(); !expires || !got.Equal(want) {
		t.Errorf("got %v and %t, want %v", got, expires, want)
	}
}

func FuzzEnforced(f *testing.F) {
	f.Add(`[{"PolicyStatus":"Pending","PolicyType":"NoChangeNotification",` +
		`"PolicyText":"{\"Attributes\":{\"After\":4294967295,\"Unit\":\"Days\"}}"}]`)
	f.Fuzz(func(t *testing.T, annotation string) {
		modified := time.Unix(1e9, 0)
		list := Enforced(annotation)
		for _, p := range list {
			at, notifies := list.NotifiesAt(p, modified)
			if notifies && p.Type == NoChangeNotification && at.Before(modified) {
				t.Errorf("%s is due at %v, before the last change", p.Text, at)
			}
		}
	})
}
