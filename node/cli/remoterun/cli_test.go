package remoterun

import "testing"

func TestOfflineAdvice(t *testing.T) {
	if without, with := offlineAdvice("a", false), offlineAdvice("a", true); without != "a; use --online to skip them" || with != "a" {
		t.Errorf("without --online: %q, with it: %q", without, with)
	}
}
