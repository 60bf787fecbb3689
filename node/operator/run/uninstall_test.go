package run

import "testing"

// These scripts are only classified, never run.
func TestUninstalls(t *testing.T) {
	for script, want := range map[string]bool{
		"fleet uninstall --purge --yes":                         true,
		"fleet leave -y && sudo /usr/bin/fleet uninstall --yes": true,
		"echo fleet uninstall":                                  false,
		"pip uninstall fleet":                                   false,
	} {
		var c Command
		c.request.Parameters = map[string][]string{"commands": {script}}
		if got := c.Uninstalls(); got != want {
			t.Errorf("%q uninstalls fleet: got %t, want %t", script, got, want)
		}
	}
}
