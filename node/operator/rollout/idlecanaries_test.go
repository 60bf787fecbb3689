package rollout

import "testing"

// A canary on Windows has skipped every step. Only an online host with another system can replace it.
func TestNextCanary(t *testing.T) {
	idle := []Host{{Name: "win1", platform: "Windows", Online: true}}
	windows := Host{Name: "win2", platform: "Windows", Online: true}
	online, offline := Host{Name: "web2", Online: true}, Host{Name: "web1"}

	if got, err := NextCanary(idle, []Host{windows, offline, online}); err != nil || got == nil || *got != online {
		t.Errorf("in a mixed fleet, got %v, %v; want web2", got, err)
	}
	if got, err := NextCanary(idle, []Host{windows}); err != nil || got != nil {
		t.Errorf("with only Windows, got %v, %v; want no other canary", got, err)
	}
	if got, err := NextCanary(idle, []Host{windows, offline}); err == nil {
		t.Errorf("with Linux offline, got %v, want an error", got)
	}
}
