package pkgtool

import "testing"

func TestOnlyAHeldLockIsWorthWaitingFor(t *testing.T) {
	const lastLine = "; Unable to lock directory /var/lib/apt/lists/"
	for message, want := range map[string]bool{
		"Could not get lock /var/lib/apt/lists/lock. It is held by process 812 (apt-get)" + lastLine: true,
		"Could not open lock file /var/lib/apt/lists/lock - open (13: Permission denied)" + lastLine: false,
	} {
		if got := IsLockError(&ExitError{Message: message, Code: 100}); got != want {
			t.Errorf("%s: got %t, want %t", message, got, want)
		}
	}
}
