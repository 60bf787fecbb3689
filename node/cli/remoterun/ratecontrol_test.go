package remoterun

import "testing"

func TestRateControlText(t *testing.T) {
	for _, c := range []struct {
		concurrency, errors string
		hosts               int
		want                string
	}{
		{"100%", "100%", 10, ""},
		{"50", "0", 1, ""},
		{"", "", 10, ""}, // the voter reported no limits
		{"2", "100%", 10, "at most 2 at once; continues after failures"},
		{"25%", "0", 10, "at most 2 at once; stops after the first failure"},
		{"1%", "10%", 30, "at most 1 at once; stops after 4 failures"},
		{"100%", "0%", 10, "no concurrency limit; stops after the first failure"},
		{"50", "1", 10, "no concurrency limit; stops after 2 failures"},
	} {
		if got := RateControlText(c.concurrency, c.errors, c.hosts); got != c.want {
			t.Errorf("%s and %s of %d hosts: %q, want %q", c.concurrency, c.errors, c.hosts, got, c.want)
		}
	}
}
