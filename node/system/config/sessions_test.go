package config

import "testing"

func TestForwardingSwitches(t *testing.T) {
	for word, want := range map[string]bool{"true": true, "Yes": true, "ON": true, `"on"`: true, "False": false, "no": false, "off": false, "maybe": false} {
		c := Default()
		if err := c.merge([]byte("sessions:\n  agent-forwarding: "+word+" # comment\n"), "fleet.yaml"); err != nil {
			t.Fatal(err)
		}
		remote, agent := c.Forwarding()
		if err := c.Validate(); remote || agent != want || (err != nil) != (word == "maybe") {
			t.Errorf("%s: remote %t, agent %t, %v", word, remote, agent, err)
		}
	}
}
