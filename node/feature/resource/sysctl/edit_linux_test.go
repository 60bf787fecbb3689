package sysctl

import "testing"

func FuzzSysctlEdit(f *testing.F) {
	f.Add("# net.a=1\n-net/a = 2\r\nnet.a=3\nnet.b=1", false)
	f.Add("net.a=1", true)
	f.Fuzz(func(t *testing.T, old string, absent bool) {
		c := parameter{name: "net.a", value: "1", absent: absent}
		if once := c.edit(old); c.edit(once) != once {
			t.Errorf("a second edit changed %q", once)
		}
	})
}
